package bench

import (
	"slices"

	"ringside/internal/each"
	"ringside/loadtest/gauge"
)

// Rounds says how contestants take turns. In each round every contestant has one turn.
type Rounds struct {
	Count  int
	WarmUp int  // uncounted rounds before those, which open connections and fill buffers
	Rotate bool // each round begins with the next contestant, so that none gains by its place
}

// Interleave returns the results of the turns, by contestant. It stops at the first error.
func Interleave[T any](r Rounds, contestants int, turn func(contestant int) (T, error)) ([]Series[T], error) {
	results := make([]Series[T], contestants)
	for round := range r.WarmUp + r.Count {
		for i := range contestants {
			if r.Rotate {
				i = (i + round) % contestants
			}
			result, err := turn(i)
			if err != nil {
				return nil, err
			}
			if round >= r.WarmUp {
				results[i] = append(results[i], result)
			}
		}
	}
	return results, nil
}

// Repeat is Interleave for one contestant.
func Repeat[T any](rounds int, turn func() (T, error)) (Series[T], error) {
	results, err := Interleave(Rounds{Count: rounds}, 1, func(int) (T, error) { return turn() })
	return slices.Concat(results...), err
}

// Series holds one contestant's results, by round.
type Series[T any] []T

// Each returns one value of each round.
func (s Series[T]) Each(of func(T) float64) []float64 {
	return each.Map(s, of)
}

// Median returns the median of Each.
func (s Series[T]) Median(of func(T) float64) float64 { return gauge.Median(s.Each(of)) }

// Compare judges the ratios a : b of the rounds. format prints the medians of a and of b.
func Compare(what string, limit gauge.Limit, a, b []float64, format string) gauge.Figure {
	return gauge.Judge(what, limit, gauge.Ratios(a, b), format, gauge.Median(a), gauge.Median(b))
}

// Comparison returns Compare for one value of the results.
func Comparison[T any](of func(T) float64, format string) func(string, gauge.Limit, Series[T], Series[T]) gauge.Figure {
	return func(what string, limit gauge.Limit, a, b Series[T]) gauge.Figure {
		return Compare(what, limit, a.Each(of), b.Each(of), format)
	}
}

// Against names the peer in each of the figures.
func Against(peer string, figures ...gauge.Figure) []gauge.Figure {
	for i := range figures {
		figures[i].Peer = peer
	}
	return figures
}

package forecast

import (
	"cmp"
	"slices"
)

const (
	// fewValues is the number below which a column is taken for a status or a type. Statements mostly compare such a
	// column with constants, which the statistics show as parameters too.
	fewValues = 8
	// mostCombinations is more than any traffic could repeat.
	mostCombinations = 1e15
)

// input is a comparison, with what the statistics say of its column.
type input struct {
	comparison
	table  *table  // nil if no table is known to have the column
	values float64 // that the column has; 0 without a table
	// isTimeBound says that it is a bound of a timestamp, which the application may take from its clock.
	isTimeBound bool
}

// whyUnbounded says why the input may be a new one in each call. It returns "" if its column limits its values.
func (in input) whyUnbounded() string {
	switch {
	case in.isTimeBound:
		return "it compares a timestamp with a value that may never repeat"
	case in.table != nil && in.values < fewValues:
		return ""
	case in.form == severalValues:
		return "it compares with several values, whose combination may never repeat"
	case in.form == searchTerm:
		return "it searches for a term that may never repeat"
	}
	return ""
}

// decides reports whether the input leaves no choice for another: they share a parameter or a column's name, or the
// input finds one row of the other's table.
func (in input) decides(other input) bool {
	findsOneRow := !in.ranged && in.table.distinct[in.column] >= in.table.rows
	return in.parameter == other.parameter || in.column == other.column || findsOneRow && in.table == other.table
}

// combinationsOf multiplies the values of the inputs that may be independent of each other. It sorts inputs.
func combinationsOf(inputs []input) float64 {
	slices.SortStableFunc(inputs, func(a, b input) int { return cmp.Compare(b.values, a.values) })
	combinations := 1.0
	var independent []input
	for _, in := range inputs {
		isDecided := slices.ContainsFunc(independent, func(earlier input) bool { return earlier.decides(in) })
		if in.values >= fewValues && !isDecided {
			independent = append(independent, in)
			combinations = min(combinations*in.values, mostCombinations)
		}
	}
	return combinations
}

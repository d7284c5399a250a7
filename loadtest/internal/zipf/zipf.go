package zipf

import (
	"math"
	"math/rand/v2"
)

// Distribution draws numbers from 1 to n. It is not written to, so that many may draw from it.
type Distribution struct {
	n    float64
	zipf bool
	// What Zipf's law needs (see Draw).
	exponent, from, to, squeeze float64
}

// New is uniform for an exponent of 0. Else the number k has a probability proportional to 1/k^exponent.
func New(n int, exponent float64) Distribution {
	d := Distribution{n: float64(n), zipf: exponent > 0, exponent: exponent}
	if d.zipf {
		d.from, d.to = d.integral(1.5)-1, d.integral(d.n+0.5)
		d.squeeze = 2 - d.inverse(d.integral(2.5)-d.density(2))
	}
	return d
}

// Draw draws one number. Zipf's law is drawn from by rejection-inversion (Hörmann and Derflinger, 1996), which takes
// any exponent, needs no table and few attempts.
func (d Distribution) Draw(r *rand.Rand) uint32 {
	if !d.zipf {
		return uint32(1 + r.Uint64N(uint64(d.n)))
	}
	for {
		u := d.to + r.Float64()*(d.from-d.to)
		x := d.inverse(u)
		k := min(max(math.Floor(x+0.5), 1), d.n)
		if k-x <= d.squeeze || u >= d.integral(k+0.5)-d.density(k) {
			return uint32(k)
		}
	}
}

func (d Distribution) density(x float64) float64 { return math.Exp(-d.exponent * math.Log(x)) }

// integral is that of the density, shifted so that it is defined for an exponent of 1 too.
func (d Distribution) integral(x float64) float64 {
	log := math.Log(x)
	y := (1 - d.exponent) * log
	if math.Abs(y) > 1e-8 {
		return math.Expm1(y) / y * log
	}
	return (1 + y/2*(1+y/3)) * log
}

func (d Distribution) inverse(x float64) float64 {
	y := max(x*(1-d.exponent), -1)
	if math.Abs(y) > 1e-8 {
		return math.Exp(math.Log1p(y) / y * x)
	}
	return math.Exp((1 - y*(0.5-y/3)) * x)
}

package each

import (
	"slices"
	"sync"
)

// Map returns the result of f for each element, in order. It never returns nil.
func Map[T, R any](list []T, f func(T) R) []R {
	results := make([]R, len(list))
	for i, v := range list {
		results[i] = f(v)
	}
	return results
}

// FlatMap concatenates the results of f in a new slice, which is nil if all are empty.
func FlatMap[T, R any](list []T, f func(T) []R) (all []R) {
	for _, v := range list {
		all = append(all, f(v)...)
	}
	return all
}

// Sum adds up the results of f, in order.
func Sum[T any, N int | int64 | uint64 | float64](list []T, f func(T) N) (sum N) {
	for _, v := range list {
		sum += f(v)
	}
	return sum
}

// Distinct returns the first of equal elements, in order, or nil if there are none.
func Distinct[T comparable](list []T) []T {
	seen := map[T]bool{}
	return Filter(list, func(v T) bool {
		first := !seen[v]
		seen[v] = true
		return first
	})
}

// Filter returns the elements that match in a new slice, or nil if there are none.
func Filter[T any](list []T, match func(T) bool) []T {
	var matching []T
	for _, v := range list {
		if match(v) {
			matching = append(matching, v)
		}
	}
	return matching
}

// Find returns the first element that matches, or the zero T.
func Find[T any](list []T, match func(T) bool) (found T, ok bool) {
	if i := slices.IndexFunc(list, match); i >= 0 {
		return list[i], true
	}
	return found, false
}

// Count returns the number of elements that match.
func Count[T any](list []T, match func(T) bool) (n int) {
	for _, v := range list {
		if match(v) {
			n++
		}
	}
	return n
}

// AppendNew appends those values that list does not have yet. It searches list for each, so it suits short lists.
func AppendNew[T comparable](list []T, values ...T) []T {
	for _, v := range values {
		if !slices.Contains(list, v) {
			list = append(list, v)
		}
	}
	return list
}

// Parallel calls f for each element on a goroutine of its own, and waits for all. A panic of f ends the process, so
// work for a client needs a panics.Group instead.
func Parallel[T any](list []T, f func(int, T)) {
	var running sync.WaitGroup
	for i, v := range list {
		running.Go(func() { f(i, v) })
	}
	running.Wait()
}

// ParallelMap is Map with the calls of Parallel.
func ParallelMap[T, R any](list []T, f func(T) R) []R {
	results := make([]R, len(list))
	Parallel(list, func(i int, v T) { results[i] = f(v) })
	return results
}

package fleetinfo

import (
	"slices"
	"strconv"
	"strings"
)

// rule makes one value of the values of one or more servers; false: no value would be true.
type rule func(values []string) (string, bool)

// numeric makes a rule of a function of numbers.
func numeric(of func([]int64) int64) rule {
	return func(values []string) (string, bool) {
		numbers := make([]int64, len(values))
		for i, value := range values {
			var err error
			if numbers[i], err = strconv.ParseInt(value, 10, 64); err != nil {
				return "", false
			}
		}
		return strconv.FormatInt(of(numbers), 10), true
	}
}

var (
	sum     = numeric(total)
	lowest  = numeric(slices.Min[[]int64])
	highest = numeric(slices.Max[[]int64])
	// sumOfLimits takes 0 for no limit: a fleet with such a server has none.
	sumOfLimits = numeric(func(limits []int64) int64 {
		if slices.Contains(limits, 0) {
			return 0
		}
		return total(limits)
	})
)

func total(numbers []int64) (all int64) {
	for _, n := range numbers {
		all += n
	}
	return all
}

// same is the rule of a value that is known only if all servers agree.
func same(values []string) (string, bool) {
	return values[0], !slices.ContainsFunc(values, func(v string) bool { return v != values[0] })
}

// firstOf returns the rule that takes the first of the choices that any server has, else the value that all have.
func firstOf(choices ...string) rule {
	return func(values []string) (string, bool) {
		for _, choice := range choices {
			if slices.Contains(values, choice) {
				return choice, true
			}
		}
		return same(values)
	}
}

// leastSafePolicy takes the maxmemory-policy that may evict the most: any key, then keys with an expiry, then none.
// Among equals it goes by name, so that the order of the servers does not matter.
func leastSafePolicy(policies []string) (string, bool) {
	safety := func(policy string) int {
		switch {
		case policy == "noeviction":
			return 2
		case strings.HasPrefix(policy, "volatile-"):
			return 1
		}
		return 0
	}
	return slices.MinFunc(policies, func(a, b string) int {
		if difference := safety(a) - safety(b); difference != 0 {
			return difference
		}
		return strings.Compare(a, b)
	}), true
}

// commonEvents takes the flags of notify-keyspace-events that all servers have: only on those can a client rely.
func commonEvents(values []string) (string, bool) {
	if value, ok := same(values); ok {
		return value, true
	}
	const classesOfA = "g$lshzxetd"
	expand := strings.NewReplacer("A", classesOfA)
	common := expand.Replace(values[0])
	for _, value := range values[1:] {
		flags := expand.Replace(value)
		common = strings.Map(func(flag rune) rune {
			if !strings.ContainsRune(flags, flag) {
				return -1
			}
			return flag
		}, common)
	}
	return strings.Replace(common, classesOfA, "A", 1), true
}

// LowestVersion returns the lowest of versions such as 7.0.15. Empty ones are unknown; the result is empty if all are.
func LowestVersion(versions []string) string {
	var low string
	for _, version := range versions {
		if version != "" && (low == "" || slices.Compare(numbersOf(version), numbersOf(low)) < 0) {
			low = version
		}
	}
	return low
}

func numbersOf(version string) []int {
	var numbers []int
	for part := range strings.SplitSeq(version, ".") {
		n, _ := strconv.Atoi(part) // a part that is no number sorts first
		numbers = append(numbers, n)
	}
	return numbers
}

package doctor

import (
	"slices"
	"testing"
)

func TestAnUntestedMajorVersionIsAWarning(t *testing.T) {
	for version, want := range map[int]bool{150000: false, 180006: false, 190000: true} {
		f := wellFacts(t)
		f.databases[1].Version = version
		report := f.judge()
		warns := slices.ContainsFunc(report.Findings, func(x Finding) bool {
			return x.Kind == "version" && x.Level == Warning && slices.Equal(x.Servers, []string{"s2"})
		})
		if warns != want || report.Count(Fault) > 0 {
			t.Errorf("version %d: %+v", version, report.Findings)
		}
	}
}

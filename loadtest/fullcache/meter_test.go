package main

import "testing"

func TestAShortFallCountsInFullWhereverItBegins(t *testing.T) {
	const step = windowReads / windowSteps
	var m meter
	for begins := range windowSteps {
		for i := range 3 * windowSteps {
			hits := int64(step)
			if i >= begins && i < begins+windowSteps/2 {
				hits = 0
			}
			m.add(tally{reads: step, hits: hits})
		}
		if total, lowest := m.take(); lowest != 50 || total.reads != 3*windowReads {
			t.Errorf("a fall from step %d: the lowest window has %v%% hits, of %d reads", begins, lowest, total.reads)
		}
	}
}

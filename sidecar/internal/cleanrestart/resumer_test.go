package cleanrestart

import (
	"testing"
	"time"
)

// Guards R5.
func TestReaderObstacle(t *testing.T) {
	now := time.Now()
	waiting := attempt{epoch: 7, flushes: 2, deadline: now.Add(time.Second)}
	overdue := attempt{epoch: 7, flushes: 2, deadline: now.Add(-time.Second)}
	for name, c := range map[string]struct {
		attempt attempt
		reader  readerState
		want    string
	}{
		"no slot":                    {attempt{}, readerState{}, whyNoReader},
		"flushes before the attempt": {attempt{}, readerState{hasSlot: true, flushes: 2}, ""},
		"a flush is owed":            {attempt{}, readerState{hasSlot: true, owesFlush: true}, whyGap},
		"a flush was owed meanwhile": {waiting, readerState{hasSlot: true, flushes: 3, caughtUp: true}, whyGap},
		"behind":                     {waiting, readerState{hasSlot: true, flushes: 2}, ""},
		"behind for too long":        {overdue, readerState{hasSlot: true, flushes: 2}, whyLateReader},
		"caught up at last":          {overdue, readerState{hasSlot: true, flushes: 2, caughtUp: true}, ""},
	} {
		if got := c.attempt.readerObstacle(c.reader, now); got != c.want {
			t.Errorf("%s: got %q, want %q", name, got, c.want)
		}
	}
}

// An obstacle after the commit takes another commit, which flushes. A second obstacle takes none.
func TestAnObstacleUndoesTheEpochOnce(t *testing.T) {
	a := attempt{epoch: 7}
	if a.refuse(""); a.epoch != 7 {
		t.Errorf("without an obstacle: %+v", a)
	}
	if a.refuse(whyGap); a.epoch != 0 {
		t.Errorf("after an obstacle: %+v", a)
	}
	a.epoch = 8
	if a.refuse(whyNoReader); a.epoch != 8 || a.obstacle != whyGap {
		t.Errorf("after the flush: %+v", a)
	}
}

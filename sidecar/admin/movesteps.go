package admin

import "ringside/shard"

// Activity says in a user's words what the part is doing. Step has the name of the protocol's step.
func (p MovePart) Activity() string {
	if p.State != "running" {
		return ""
	}
	for step := shard.MoveWait; step <= shard.MoveStuck; step++ {
		if step.String() == p.Step {
			return activityOf(step)
		}
	}
	if p.Step == "" {
		return activityOf(shard.MoveWait)
	}
	return p.Step // of a later build
}

func activityOf(step shard.MoveStep) string {
	switch {
	case step <= shard.MoveCapture:
		return "preparing"
	case step <= shard.MoveCopied:
		return "copying rows"
	case step == shard.MoveCatchUp:
		return "copying recent changes"
	case step == shard.MoveCompare:
		return "checking the copy"
	case step <= shard.MovePublish:
		return "switching over"
	case step == shard.MoveRelease:
		return "switched over"
	case step <= shard.MoveForget:
		return "deleting the old rows"
	case step == shard.MoveThaw:
		return "postponing the switch"
	case step <= shard.MoveWipe:
		return "undoing the copy"
	case step == shard.MoveDone:
		return "finishing"
	}
	return "stuck"
}

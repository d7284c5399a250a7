package failpoint

// The points of a hand-over of plain keys, in its order. Cluster format 1 has KeysCopied after KeysSwitched, once for
// each batch, and neither KeysExact nor KeysSealed.
const (
	KeysOpen     Point = "keys open"     // nothing is copied yet
	KeysCopied   Point = "keys copied"   // the new owner's primary has them
	KeysHeld     Point = "keys held"     // commands wait
	KeysExact    Point = "keys exact"    // the next thing is to seal the copies
	KeysSealed   Point = "keys sealed"   // on the new owner's primary
	KeysSwitched Point = "keys switched" // the new owner serves them
	KeysDeleting Point = "keys deleting" // the next thing is to delete them from the source
	KeysDeleted  Point = "keys deleted"  // from the source's primary
)

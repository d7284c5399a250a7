package pgwire

func (w *worker) writeReference(*execution) error {
	return refuse(stateNotSupported, "", "the statement needs several shards")
}

package pgwire

func (w *worker) scatter(*execution) error {
	return refuse(stateNotSupported, "", "the statement needs several shards")
}

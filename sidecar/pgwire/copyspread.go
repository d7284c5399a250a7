package pgwire

func (w *worker) copy(*execution) error {
	return refuse(stateNotSupported, "", "the statement needs several shards")
}

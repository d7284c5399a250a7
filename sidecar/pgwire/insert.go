package pgwire

func (w *worker) insert(*execution) error {
	return refuse(stateNotSupported, "", "the statement needs several shards")
}

package pgwire

func (w *worker) typesOn(_ *backend, home []uint32) ([]uint32, error) { return home, nil }

package payload

// TableList is the answer of /tables.
type TableList struct {
	Home   string  `json:"home"` // the home shard
	Tables []Table `json:"tables"`
	// CachesNew says that tables which are created or renamed later are cached, apart from those named in Excluded.
	CachesNew bool     `json:"caches_new,omitempty"`
	Excluded  []string `json:"excluded,omitempty"`
}

// Table is how the rows of one table are placed.
type Table struct {
	Name      string   `json:"name"` // with its schema
	Kind      string   `json:"kind"`
	Column    string   `json:"column"` // the shard key; empty unless it is sharded
	State     string   `json:"state"`
	Keyspaces []string `json:"keyspaces"`
	Rows      int64    `json:"rows"`   // an estimate
	Copied    int64    `json:"copied"` // rows, while it is distributed
	ToCopy    int64    `json:"to_copy"`
	// Problem says what work under way waits for. Of a home table that is ready, it says why a change was called off.
	Problem string `json:"problem"`
	// Cache is nil unless the table is enrolled for cached results, or still has the trigger for that.
	Cache *TableCache `json:"cache,omitempty"`
}

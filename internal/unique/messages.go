package unique

import (
	"cmp"
	"encoding/json"
)

// request is what ringside.unique_call is asked.
type request struct {
	Op     string   `json:"op"`
	Except []string `json:"except,omitempty"` // indexes and tables that are left alone
	Here   []string `json:"here,omitempty"`   // the keys whose override names the shard
	Away   []string `json:"away,omitempty"`   // and those of all other overrides

	Batches []batch `json:"batches,omitempty"`
	Later   bool    `json:"later,omitempty"` // see Check
	Final   bool    `json:"final,omitempty"`
	Modes   []Mode  `json:"modes,omitempty"`
	Only    string  `json:"only,omitempty"` // probe: this index alone, by a query

	Arbiters []string `json:"arbiters,omitempty"` // locate; none: all indexes
	Pairs    bool     `json:"pairs,omitempty"`    // locate: compare the rows with each other too
	Recent   bool     `json:"recent,omitempty"`   // list
	Unprobed bool     `json:"unprobed,omitempty"` // list
	Install  bool     `json:"install,omitempty"`  // list

	Name   string `json:"name,omitempty"`  // scan: an index; give, highest: a table. Quoted
	Block  int64  `json:"block,omitempty"` // scan
	Column string `json:"column,omitempty"`
	ID     int64  `json:"id"`             // give
	Ahead  int64  `json:"ahead,omitzero"` // give: the mark to set, if the present one is below ID
	Home   bool   `json:"home,omitempty"` // highest: this is the home shard

	Drawn []Drawn `json:"drawn,omitempty"` // recall
}

// answer is what it answers.
type answer struct {
	Unregistered bool   `json:"unregistered"` // it does not know the key, and has done nothing
	Moved        string `json:"moved"`        // why the shard does not serve its share
	Blocked      bool   `json:"blocked"`      // by a lock, or by a row that is not committed
	Refused      string `json:"refused"`      // why the call cannot be answered until the schema or a role has changed
	Hint         string `json:"hint"`         // the fix for that

	Batches []batch `json:"batches"` // take, scan
	More    bool    `json:"more"`    // take has more
	Later   bool    `json:"later"`   // some must be checked again before the commit
	Strays  bool    `json:"strays"`  // some were left out, since the shard does not own them
	Next    int64   `json:"next"`    // the block at which scan goes on; 0: it has ended

	Batch     int        `json:"batch"` // of a probe: the one that is blocked, or has the violation
	Violation *Violation `json:"violation"`

	Hits    []hit    `json:"hits"`  // locate
	Pairs   [][2]int `json:"pairs"` // an earlier row, and a later one that conflicts with it
	Indexes []Index  `json:"indexes"`
	ID      *int64   `json:"id"`
}

// batch is rows of one table or partition.
type batch struct {
	Table   string          `json:"table"` // quoted
	Root    string          `json:"root"`
	Columns []string        `json:"columns"`
	Rows    json.RawMessage `json:"rows"`
	IDs     batchIDs        `json:"ids,omitzero"` // a probe leaves them out

	source string // the shard that has them
}

// batchIDs is what marks needs to know of a batch.
type batchIDs struct {
	Table   string            `json:"table"` // the root, as a Column has it
	OID     uint32            `json:"oid"`
	Highest map[string]*int64 `json:"highest"` // the greatest value of each column that a sequence numbers
}

// Mode is what one SET CONSTRAINTS has said.
type Mode struct {
	Names    []string `json:"names,omitempty"` // without their schemas; none: ALL
	Deferred bool     `json:"deferred"`
}

// Violation is the error of a row that conflicts with one on another shard.
type Violation struct {
	Schema     string   `json:"schema"`
	Table      string   `json:"table"`      // the partition, if there are any
	Constraint string   `json:"constraint"` // its index
	Index      string   `json:"index"`      // schema.name of that index, or of the one that it is a partition of
	Exclusion  bool     `json:"exclusion"`
	Columns    []string `json:"columns"` // that the index uses

	Label  string `json:"label"`  // its keys
	Values string `json:"values"` // of the row
	Held   string `json:"held"`   // of the other row
	Row    int    `json:"row"`    // in the batch
	Rank   int64  `json:"rank"`   // a server checks the indexes of a row in this order
	// Unseen says that the other row is younger than the transaction's snapshot.
	Unseen bool `json:"unseen"`

	// These are in the server's own words, if it has said them.
	Message string `json:"message"`
	Detail  string `json:"detail"`
}

func (v *Violation) Error() string {
	if v.Exclusion {
		return cmp.Or(v.Message, `conflicting key value violates exclusion constraint "`+v.Constraint+`"`)
	}
	return cmp.Or(v.Message, `duplicate key value violates unique constraint "`+v.Constraint+`"`)
}

// encode is for the types of this package, which always encode.
func encode[T any](value T) []byte {
	encoded, _ := json.Marshal(value)
	return encoded
}

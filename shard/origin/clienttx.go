package origin

// ClientTx is the open transaction of a SQL client, on the client's own session. Its methods block. Their error is a
// *pgconn.PgError if the shard has refused and committed nothing. Only that of Commit can wrap
// shard.ErrOutcomeUnknown. Any other error means that the connection was lost before COMMIT was sent.
type ClientTx interface {
	// Exec runs statements by the simple protocol, and returns the last row. Notices go to the transaction's Report.
	Exec(sql string) (lastRow [][]byte, err error)
	// Commit runs the statements in before, which may be empty, and then COMMIT.
	Commit(before string) error
}

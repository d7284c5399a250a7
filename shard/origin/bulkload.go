package origin

// BeginLoadSQL has the deferred guard skip the rows of a sharded table for the rest of a transaction of the SQL
// endpoint, which is checked as a whole at commit instead (sql/16-load.sql). That takes about as long as guarding some
// thousand rows, and fails with RS003 if a move has begun meanwhile. $1 text: the table's name in SQL. The result is
// false if the guard goes on, as it does during a move.
const BeginLoadSQL = `select ringside.begin_load($1::pg_catalog.text::pg_catalog.regclass)`

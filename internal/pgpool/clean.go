package pgpool

import (
	"context"
	"errors"
	"fmt"
	"maps"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"
)

// cleanSQL removes from a session what a user's code may have left there, except for advisory locks. Unlike DISCARD ALL
// it keeps the statements that pgx has prepared.
const cleanSQL = `set session authorization default; reset role; reset all; close all; unlisten *; discard temp;
do $$ declare name pg_catalog.text; begin
	for name in select p.name from pg_catalog.pg_prepared_statements p where p.from_sql loop
		execute pg_catalog.format('deallocate %I', name);
	end loop;
end $$; `

// unlockSQL releases all advisory locks but the slot (%[1]d, %[2]d) and the mark (%[3]d, %[4]d). The transaction holds
// the slot in between. It gives true if the session has both afterwards.
const unlockSQL = `select pg_catalog.pg_try_advisory_xact_lock(%[1]d, %[2]d), pg_catalog.pg_advisory_unlock_all();
select pg_catalog.pg_try_advisory_lock(%[1]d, %[2]d) and pg_catalog.pg_try_advisory_lock_shared(%[3]d, %[4]d)`

// slotSettings are those that slotSQL makes.
var slotSettings = settings{"tcp_user_timeout": "30000"}

// EndAndClean ends the transaction of a pool's connection by end, which is COMMIT or ROLLBACK, and returns the answer
// to that. It also removes what a user's code has left in the session, such as locks, settings and temporary tables.
// Both are one message, so that a transaction pooler gives the session to nobody in between. If the session cannot be
// cleaned, it is closed.
func EndAndClean(ctx context.Context, conn *pgx.Conn, end string) (pgconn.CommandTag, error) {
	clean := linkOf(conn.PgConn()).cleaning(conn)
	results, err := conn.PgConn().Exec(ctx, end+"; "+clean).ReadAll()
	var tag pgconn.CommandTag
	var failure error
	if len(results) > 0 {
		tag = results[0].CommandTag
	} else if failure = err; !conn.IsClosed() { // the server has skipped the rest
		results, err = conn.PgConn().Exec(ctx, clean).ReadAll()
	}
	if err == nil && string(results[len(results)-1].Rows[0][0]) != "t" {
		err = errors.New("the session has lost its slot")
	}
	if err != nil {
		closing, cancel := context.WithTimeout(context.WithoutCancel(ctx), closeTimeout)
		defer cancel()
		_ = conn.Close(closing) // it is thrown away in any case
	}
	return tag, failure
}

// cleaning returns the statements that give a session the state that it had when it entered its pool. The last of them
// gives true if that has worked.
func (l *link) cleaning(conn *pgx.Conn) string {
	if l.shared { // the pooler keeps these two for the connection, and the translator applies all others
		tracked := settings{}
		for _, name := range []string{"client_encoding", "application_name"} {
			tracked[name] = conn.PgConn().ParameterStatus(name)
		}
		return cleanSQL + tracked.sql(false) + "; select true from pg_catalog.pg_advisory_unlock_all()"
	}
	all := l.all()
	maps.Copy(all, slotSettings)
	return cleanSQL + all.sql(false) + "; " + fmt.Sprintf(unlockSQL, LockSlot, l.slot, lockPoolOwner, l.owner)
}

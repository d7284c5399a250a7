package proxy

import (
	"fmt"

	"ringside/resp"
	"ringside/sidecar/topology"
)

// MOVE, COPY, SWAPDB and a transaction with SELECT work on several databases at one instant, which only one server can.

const errSwapZero = resp.Refusal("ERR SWAPDB of database 0 is not offered by ringside: its own keys lie there")

// checkAcross refuses a call that names databases, unless one server can run it for a client of database db.
func (wd *wholeDatabases) checkAcross(db int, all databaseSet, c *command, args [][]byte) error {
	if c.info.First == 0 { // SWAPDB
		for _, arg := range c.databases(args) {
			if string(arg) == "0" {
				return errSwapZero
			}
		}
	}
	if err := wd.sideBySide(all); err != nil || db == 0 || !all.has(0) {
		return err
	}
	// The key arrives in database 0, where its name must not be a row's or a reserved one.
	for i := c.info.First; i > 0 && i <= c.info.Last; i++ {
		if err := wd.worker.checkPlainKey(c, args[i], (*worker).senseless); err != nil {
			return err
		}
	}
	return nil
}

// sideBySide says why several databases cannot be used in one step; nil: they are whole, on one server, and stay there.
// The driver of a move begins to copy only when no connection of an older topology is left, so this check is enough.
func (wd *wholeDatabases) sideBySide(all databaseSet) error {
	w := wd.worker
	if all&(all-1) == 0 {
		return nil
	}
	var first route
	for db := range topology.Databases {
		if !all.has(db) {
			continue
		}
		to, whole := wd.route(db)
		switch {
		case !whole && db == 0:
			return resp.Refusal("ERR database 0 is spread, so it cannot be used together with another database; " +
				"`ringside database move 0 --to SERVER` makes it whole")
		case !whole:
			return w.noOwner()
		case w.change.pendingHandover(to) != nil:
			return resp.Refusal(fmt.Sprintf("TRYAGAIN database %d is moving to another cache server, and cannot be used "+
				"together with another database until it has arrived; nothing has run", db))
		case !first.whole:
			first = to
		case to.server != first.server:
			return resp.Refusal(fmt.Sprintf("ERR databases %d and %d are on different cache servers; "+
				"`ringside database move %d --to %s` brings them together",
				first.db, db, db, w.routes.topology.Caches[first.server].Name))
		}
	}
	return nil
}

package propose

import (
	"strings"

	"github.com/jackc/pgx/v5"
)

// followedFrom is the first server_version_num whose WAL is followed.
const followedFrom = 150000

// walSettings are what following a database's changes needs of its server and its role.
type walSettings struct {
	version      int
	replication  bool // the role has that attribute
	logical      bool // wal_level
	slotsLimited bool // by max_slot_wal_keep_size
}

// cure returns all that a superuser has to do, so that one restart is enough. It is empty if these settings are not
// what keeps changes from being followed.
func (w walSettings) cure(role string) string {
	if w.version < followedFrom || w.replication && w.logical {
		return ""
	}
	var statements []string
	if !w.replication {
		statements = append(statements, "alter role "+pgx.Identifier{role}.Sanitize()+" replication;")
	}
	if !w.slotsLimited { // ringside's slot could fill the disk
		statements = append(statements, "alter system set max_slot_wal_keep_size = '10GB';")
	}
	restart := ""
	if !w.logical {
		statements, restart = append(statements, "alter system set wal_level = logical;"), " and restart PostgreSQL"
	} else if !w.slotsLimited {
		statements = append(statements, "select pg_reload_conf();")
	}
	return "let a superuser run `" + strings.Join(statements, " ") + "`" + restart
}

package admin

import "context"

// RestorePoint is the answer of /restore-point.
type RestorePoint struct {
	Name    string               `json:"name"`
	Servers []RestorePointServer `json:"servers"`
}

// RestorePointServer is where one PostgreSQL server has a restore point.
type RestorePointServer struct {
	Shards   []string `json:"shards"`
	Catalog  bool     `json:"catalog"`
	LSN      string   `json:"lsn"`
	WALFile  string   `json:"wal_file"`     // recovery needs the WAL up to this file
	Archived bool     `json:"archive_mode"` // the server archives its WAL
}

func (s *Server) restorePoint(ctx context.Context, in struct{ Name string }) (any, error) {
	switch {
	case in.Name == "":
		return nil, &bodyError{"name is missing"}
	case s.deps.RestorePoint == nil:
		return nil, errNotOffered
	}
	return s.deps.RestorePoint(ctx, in.Name)
}

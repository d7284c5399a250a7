package realpg

import (
	"context"
	"errors"
	"os"
	"path/filepath"
)

// StartStandby starts a standby that streams from s, with the settings of s, on a free port and in a temporary
// directory. The context bounds the start only; Stop ends the standby.
func (s *Server) StartStandby(ctx context.Context) (*Server, error) {
	return s.startDerived(ctx, s.settings, func(dir string) error { return s.backUp(ctx, dir) })
}

// Rebuild kills s, replaces its data with a base backup of primary, and starts it on the same port as a standby of
// that. It is how a promoted standby follows its primary again. s must come from StartStandby or Standby.
func (s *Server) Rebuild(ctx context.Context, primary *Server) error {
	if s.root == "" {
		return errors.New("only a server with a temporary data directory can be rebuilt")
	}
	if err := s.Kill(); err != nil {
		return err
	}
	if err := os.RemoveAll(s.dir); err != nil {
		return err
	}
	if err := primary.backUp(ctx, s.dir); err != nil {
		return err
	}
	return s.start(ctx)
}

// backUp creates the data directory of a standby of s.
func (s *Server) backUp(ctx context.Context, dir string) error {
	program, err := s.program("pg_basebackup")
	if err != nil {
		return err
	}
	return s.account.run(ctx, program, filepath.Dir(dir),
		"--pgdata", dir, "--dbname", s.AdminDSN(), "--write-recovery-conf", "--checkpoint", "fast", "--no-sync")
}

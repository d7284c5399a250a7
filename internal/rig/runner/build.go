package main

import (
	"context"
	"fmt"
	"maps"
	"os"
	"os/exec"
	"path"
	"path/filepath"
	"slices"
)

const module = "ringside"

// detector leaves out the packages that compute the tables of a topology, which never change, and compress it. Their
// loops over all vnodes would be most of its work. Without intrinsics it still sees the atomic that publishes them.
var detector = []string{
	"-race", "-gcflags=ringside/ring=-race=false", "-gcflags=ringside/internal/vnodetable=-race=false",
	"-gcflags=compress/flate=-race=false", "-gcflags=ringside/sidecar/topology=-race=false -d=ssa/intrinsics/off",
}

// binary is the path of a suite's test binary. It outlasts the run, since go links only what has changed.
func (s suite) binary() string {
	kind := "plain"
	switch {
	case s.race:
		kind = "race"
	case s.dir == ".": // its binary has the same name as that of cmd/ringside
		kind = "root"
	}
	return filepath.Join("bin/test", kind, path.Base(path.Join(module, s.dir))+".test")
}

// build compiles the test binaries, with one go command for each kind.
func build(ctx context.Context, suites []suite) error {
	byFolder := map[string][]suite{}
	for _, s := range suites {
		folder := filepath.Dir(s.binary())
		byFolder[folder] = append(byFolder[folder], s)
	}
	for _, folder := range slices.Sorted(maps.Keys(byFolder)) {
		args := []string{"test", "-c", "-vet=off", "-ldflags=-w", "-o", folder + "/"}
		if byFolder[folder][0].race {
			args = append(args, detector...)
		}
		for _, s := range byFolder[folder] {
			args = append(args, "./"+s.dir)
		}
		cmd := exec.CommandContext(ctx, "go", args...)
		cmd.Stdout, cmd.Stderr = os.Stdout, os.Stderr
		if err := cmd.Run(); err != nil {
			return fmt.Errorf("building the tests: %w", err)
		}
	}
	return nil
}

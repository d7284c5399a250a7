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

const (
	module    = "ringside"
	outputDir = "bin/test"
)

// detectorFlags leave out the packages that compute and encode the tables of a topology, which never change, and the
// SQL parser. Their loops would be most of the detector's work. Without intrinsics it still sees their atomics.
func detectorFlags() []string {
	flags := []string{"-race"}
	for _, pattern := range []string{
		"ringside/ring", "ringside/sidecar/internal/vnodetable", "ringside/sidecar/internal/rowroute", "ringside/sidecar/topology",
		"compress/flate", "encoding/json/...", "encoding/base64", "github.com/sqlc-dev/oliphant/...",
	} {
		flags = append(flags, "-gcflags="+pattern+"=-race=false -dwarf=false -d=ssa/intrinsics/off")
	}
	return flags
}

// detectorExperiment makes the packages that detectorFlags leave out allocate as the others do. The allocators for one
// size do not tell the detector that memory is reused, so it would report races with the memory's former objects.
const detectorExperiment = "GOEXPERIMENT=nosizespecializedmalloc"

// binary is the path of a suite's test binary. It outlasts the run, since go links only what has changed.
func (s suite) binary() string {
	kind := "plain"
	if s.race {
		kind = "race"
	}
	return filepath.Join(outputDir, kind, path.Base(s.dir)+".test")
}

// build compiles the test binaries, with one go command for each kind.
func build(ctx context.Context, suites []suite) error {
	byFolder := map[string][]suite{}
	for _, s := range suites {
		folder := filepath.Dir(s.binary())
		byFolder[folder] = append(byFolder[folder], s)
	}
	for _, folder := range slices.Sorted(maps.Keys(byFolder)) {
		args := []string{"test", "-c", "-vet=off", "-ldflags=-s", "-o", folder + "/"}
		env := os.Environ()
		if byFolder[folder][0].race {
			args = append(args, detectorFlags()...)
			env = append(env, detectorExperiment)
		}
		for _, s := range byFolder[folder] {
			args = append(args, "./"+s.dir)
		}
		cmd := exec.CommandContext(ctx, "go", args...)
		cmd.Env = env
		cmd.Stdout, cmd.Stderr = os.Stdout, os.Stderr
		if err := cmd.Run(); err != nil {
			return fmt.Errorf("building the tests: %w", err)
		}
	}
	return nil
}

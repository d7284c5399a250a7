package main

import (
	"cmp"
	_ "embed"
	"encoding/json"
	"fmt"
	"runtime"
	"runtime/debug"
	"strings"
)

type versionCmd struct {
	JSON bool `name:"json" help:"Print the result as JSON."`
}

// version says which build this is.
type version struct {
	Version  string `json:"version"`            // the number of the release
	Revision string `json:"revision,omitempty"` // of the source, with + when it was changed
	Go       string `json:"go"`
	Platform string `json:"platform"`
}

// sourceVersion is the number of the release that this source is, or follows. The Makefile reads the same file.
//
//go:embed VERSION
var sourceVersion string

// released and revision are set by the linker in `make build`. Without them, as after a plain go build, the version is
// sourceVersion, and the revision is the one that the Go toolchain has recorded, if any.
var released, revision string

// buildVersion reads what the linker and the Go toolchain have put into the program.
func buildVersion() version {
	info, ok := debug.ReadBuildInfo()
	if !ok {
		info = &debug.BuildInfo{}
	}
	return versionOf(info, released, revision)
}

func versionOf(info *debug.BuildInfo, released, revision string) version {
	v := version{
		Version:  cmp.Or(released, strings.TrimSpace(sourceVersion)),
		Go:       runtime.Version(),
		Platform: runtime.GOOS + "/" + runtime.GOARCH,
	}
	changed := ""
	for _, s := range info.Settings {
		switch {
		case s.Key == "vcs.revision":
			v.Revision = s.Value[:min(len(s.Value), 12)]
		case s.Key == "vcs.modified" && s.Value == "true":
			changed = "+"
		}
	}
	if v.Revision != "" {
		v.Revision += changed
	}
	v.Revision = cmp.Or(revision, v.Revision)
	return v
}

func (v version) String() string {
	revision := ""
	if v.Revision != "" {
		revision = v.Revision + ", "
	}
	return fmt.Sprintf("ringside %s (%s%s, %s)", v.Version, revision, v.Go, v.Platform)
}

func (c *versionCmd) Run(env *environment) error {
	v := buildVersion()
	if c.JSON {
		return json.NewEncoder(env.stdout).Encode(v)
	}
	_, err := fmt.Fprintln(env.stdout, v)
	return err
}

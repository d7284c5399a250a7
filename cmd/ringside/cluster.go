package main

import (
	"context"
	"fmt"

	"ringside/internal/display"
	"ringside/sidecar/admin"
)

type clusterCmd struct {
	Upgrade clusterUpgradeCmd `cmd:"" help:"Raise the cluster to the newest format, once all sidecars know it. There is no way back."`
}

type clusterUpgradeCmd struct {
	Change changeFlags `embed:""`
}

// Run raises the format.
func (c *clusterUpgradeCmd) Run(ctx context.Context, env *environment) error {
	client, changed, err := c.Change.request(ctx, env, admin.Change{Verb: admin.UpgradeCluster})
	if err != nil {
		return err
	}
	progress, err := client.Progress(ctx)
	if err != nil {
		return err
	}
	s := statusOf(progress.Value)
	if c.Change.JSON {
		return encodeJSON(env.stdout, s)
	}
	_, err = fmt.Fprintf(env.stdout, "cluster %s has format %d, epoch %d\n", display.Printable(s.Cluster), s.Format, changed.Epoch)
	return err
}

type statusCmd struct {
	Admin adminFlags `embed:""`
	JSON  bool       `name:"json" help:"Print the answer as JSON."`
}

// clusterStatus is what status and cluster upgrade print.
type clusterStatus struct {
	Cluster  string   `json:"cluster"`
	Format   int      `json:"format"`
	Epoch    uint64   `json:"epoch"`
	Summary  string   `json:"summary"`
	Problems []string `json:"problems"`
	// Warnings are about whole databases. They do not make the command fail: a cache may well be meant to evict keys.
	Warnings []string `json:"warnings,omitempty"`
}

func statusOf(p admin.Progress) clusterStatus {
	return clusterStatus{
		Cluster: p.Cluster, Format: p.Format, Epoch: p.Epoch, Summary: p.Summary,
		Problems: append([]string{}, p.Problems...), // [] in JSON, not null
	}
}

// Run shows the cluster's identity and problems, and fails if there are any.
func (c *statusCmd) Run(ctx context.Context, env *environment) error {
	client, err := c.Admin.client(env)
	if err != nil {
		return err
	}
	progress, err := client.Progress(ctx)
	if err != nil {
		return err
	}
	s := statusOf(progress.Value)
	if s.Format == 0 {
		return fmt.Errorf("the sidecar that was asked is of a build without `status`: ask another one with --admin")
	}
	if len(progress.Value.Databases) > 0 {
		list, err := client.Databases(ctx)
		if err != nil {
			return err
		}
		s.Warnings = list.Value.Warnings
	}
	if c.JSON {
		err = encodeJSON(env.stdout, s)
	} else {
		_, err = fmt.Fprint(env.stdout, s.text())
	}
	if err == nil && len(s.Problems) > 0 {
		err = fmt.Errorf("not all is well: %d to see to", len(s.Problems))
	}
	return err
}

func (s *clusterStatus) text() string {
	text := fmt.Sprintf("cluster %s, format %d, epoch %d\n", display.Printable(s.Cluster), s.Format, s.Epoch)
	if s.Cluster == "" {
		text = fmt.Sprintf("cluster without an id, format %d, epoch %d\n", s.Format, s.Epoch)
	}
	if s.Format == 1 {
		text += "`ringside cluster upgrade` gives it an id, and modes for plain keys\n"
	}
	if s.Summary != "" && len(s.Problems) == 0 {
		text += "under way: " + display.Printable(s.Summary) + "\n"
	}
	for _, problem := range s.Problems {
		text += "- " + display.Printable(problem) + "\n"
	}
	for _, warning := range s.Warnings {
		text += "warning: " + display.Printable(warning) + "\n"
	}
	if len(s.Problems)+len(s.Warnings) == 0 {
		text += "all is well\n"
	}
	return text
}

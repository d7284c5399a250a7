package main

import (
	"context"
	"encoding/json"
	"fmt"
)

type clusterCmd struct {
	Upgrade clusterUpgradeCmd `cmd:"" help:"Raise the cluster to the newest format, once all sidecars know it. There is no way back."`
}

type clusterUpgradeCmd struct {
	Change changeFlags `embed:""`
}

// Run raises the format.
func (c *clusterUpgradeCmd) Run(ctx context.Context, env *environment) error {
	client, changed, err := c.Change.post(ctx, env, "/cluster/upgrade", changeBody{})
	if err != nil {
		return err
	}
	var s statusAnswer
	if err := client.decode(ctx, "/changes", &s); err != nil {
		return err
	}
	if c.Change.JSON {
		return s.writeJSON(env)
	}
	_, err = fmt.Fprintf(env.stdout, "cluster %s has format %d, epoch %d\n", printable(s.Cluster), s.Format, changed.Epoch)
	return err
}

type statusCmd struct {
	Admin adminFlags `embed:""`
	JSON  bool       `name:"json" help:"Print the answer as JSON."`
}

// statusAnswer is what status needs of /changes.
type statusAnswer struct {
	Cluster  string   `json:"cluster"`
	Format   int      `json:"format"`
	Epoch    uint64   `json:"epoch"`
	Summary  string   `json:"summary"`
	Problems []string `json:"problems"`
}

func (s *statusAnswer) writeJSON(env *environment) error {
	s.Problems = append([]string{}, s.Problems...)
	body, err := json.Marshal(s)
	if err != nil {
		return err
	}
	return writeJSON(env.stdout, body)
}

// Run shows the cluster's identity and problems, and fails if there are any.
func (c *statusCmd) Run(ctx context.Context, env *environment) error {
	client, err := c.Admin.client(env)
	if err != nil {
		return err
	}
	var s statusAnswer
	if err := client.decode(ctx, "/changes", &s); err != nil {
		return err
	}
	if s.Format == 0 {
		return fmt.Errorf("the sidecar that was asked is of a build without `status`: ask another one with --admin")
	}
	if c.JSON {
		err = s.writeJSON(env)
	} else {
		_, err = fmt.Fprint(env.stdout, s.text())
	}
	if err == nil && len(s.Problems) > 0 {
		err = fmt.Errorf("not all is well: %d to see to", len(s.Problems))
	}
	return err
}

func (s *statusAnswer) text() string {
	text := fmt.Sprintf("cluster %s, format %d, epoch %d\n", printable(s.Cluster), s.Format, s.Epoch)
	if s.Cluster == "" {
		text = fmt.Sprintf("cluster without an id, format %d, epoch %d\n", s.Format, s.Epoch)
	}
	if s.Format == 1 {
		text += "`ringside cluster upgrade` gives it an id, and modes for plain keys\n"
	}
	if s.Summary != "" && len(s.Problems) == 0 {
		text += "under way: " + printable(s.Summary) + "\n"
	}
	for _, problem := range s.Problems {
		text += "- " + printable(problem) + "\n"
	}
	if len(s.Problems) == 0 {
		text += "all is well\n"
	}
	return text
}

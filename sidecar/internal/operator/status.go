package operator

import (
	"context"

	"ringside/sidecar/admin"
)

// Status returns the problems of the cluster, for /status.
func (r *Reporter) Status(context.Context) admin.Status {
	var problems []admin.Problem
	for _, text := range r.Progress().Problems {
		problems = append(problems, admin.Problem{What: text})
	}
	return admin.NewStatus(problems, nil)
}

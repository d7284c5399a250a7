package operator

import (
	"context"
	"encoding/json"
	"fmt"

	"ringside/internal/pgcatalog"
	"ringside/internal/rehearsal"
	"ringside/membership"
	"ringside/shard/origin"
	"ringside/sidecar/admin"
	"ringside/sidecar/internal/sqlstats"
	"ringside/sidecar/topology"
)

// Rehearsals adds to the dry run of a change of tables what the recorded statements would come to. Set the fields
// before use. Safe for concurrent use.
type Rehearsals struct {
	Topology *topology.Holder
	Fleet    *origin.Fleet
	// Shapes returns this sidecar's table of statements. Nil: it has no SQL port.
	Shapes func() sqlstats.Shapes
	// Ask asks all live sidecars for their OwnForms.
	Ask func(context.Context, struct{}) (map[string]admin.StatementForms, []string)
}

// OwnForms returns as many of this sidecar's most frequent forms as an answer to another sidecar can have.
func (r *Rehearsals) OwnForms(struct{}) admin.StatementForms {
	if r.Shapes == nil {
		return admin.StatementForms{}
	}
	shapes := r.Shapes()
	// Migrations are no part of the application's load, and a large schema takes thousands of statements.
	own := admin.StatementForms{Calls: shapes.All.Calls - shapes.All.ByRoute[sqlstats.DDL], Queries: shapes.Queries}
	for _, f := range shapes.Forms {
		own.Forms = append(own.Forms, admin.StatementForm{Text: f.Text, SearchPath: f.Path, Calls: f.Calls})
	}
	own = admin.MergeForms(map[string]admin.StatementForms{"": own}, nil) // each event loop has its own
	const otherFields = 256
	size := otherFields
	for i, f := range own.Forms {
		encoded, _ := json.Marshal(f) // texts and a number always encode
		if size += len(encoded) + len(","); size > membership.MaxQueryBody {
			own.Forms = own.Forms[:i]
			break
		}
	}
	return own
}

// Forms returns those of the cluster.
func (r *Rehearsals) Forms(ctx context.Context) admin.StatementForms {
	return admin.MergeForms(r.Ask(ctx, struct{}{}))
}

// Tables returns the handlers with rehearsals.
func (r *Rehearsals) Tables(h admin.Tables) admin.Tables {
	h.Shard, h.Reference = r.after(h.Shard), r.after(h.Reference)
	return h
}

type tableHandler = func(context.Context, admin.TableRequest) (admin.TableChange, error)

func (r *Rehearsals) after(handle tableHandler) tableHandler {
	return func(ctx context.Context, want admin.TableRequest) (admin.TableChange, error) {
		change, err := handle(ctx, want)
		t := r.Topology.Current()
		if err != nil || !want.DryRun || !t.HomeOwnsAll() {
			return change, err
		}
		layout := rehearsal.LayoutOf(t)
		for _, table := range change.All() {
			layout[table.Name] = want.Column
		}
		change.Rehearsal = r.rehearse(ctx, t, layout)
		return change, nil
	}
}

func (r *Rehearsals) rehearse(ctx context.Context, t *topology.Topology, layout rehearsal.Layout) *admin.Rehearsal {
	forms := r.Forms(ctx)
	if len(forms.Forms) == 0 {
		return rehearsal.Missing(rehearsal.NothingRecorded)
	}
	var db rehearsal.Database
	if err := r.describe(ctx, t.Home(), &db); err != nil {
		return rehearsal.Missing(fmt.Sprintf("shard %s has not described its tables: %v", t.Home(), err))
	}
	return rehearsal.New(forms, db, t.Format()).Report(layout)
}

func (r *Rehearsals) describe(ctx context.Context, home string, db *rehearsal.Database) error {
	_, catalog, err := r.Fleet.SystemCatalog(ctx, home)
	if err == nil {
		err = json.Unmarshal(catalog, &db.Catalog)
	}
	if err != nil {
		return err
	}
	db.Catalog.KeepConditions(pgcatalog.Snapshot{})
	views, err := r.Fleet.ReadCatalogs(ctx, home, pgcatalog.ViewsSQL)
	if err != nil {
		return err
	}
	return json.Unmarshal(views, &db.Views)
}

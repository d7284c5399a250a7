package doctor

import (
	"encoding/json"
	"fmt"
	"slices"
	"strconv"
	"strings"
	"testing"

	"github.com/jackc/pgx/v5/pgtype"

	"ringside/internal/pgcatalog"
	"ringside/shard/keyspace"
	"ringside/sidecar/config"
)

// sketch makes a database of lines like "rental: rental_id customer_id>customer staff_id>staff=2 note?". The first
// column is the primary key. ">" refers to a table's primary key, "=" gives the number of values, and "?" allows NULL.
func sketch(text string) database {
	role := &pgcatalog.Role{Quoted: "app", Path: []string{"public"}, MayMute: true}
	db := database{defs: &pgcatalog.Definitions{Role: role}, values: map[uint32]map[string]float64{}}
	referred := map[*pgcatalog.ForeignKey]string{}
	for i, line := range strings.Split(strings.TrimSpace(text), "\n") {
		name, columns, _ := strings.Cut(strings.TrimSpace(line), ": ")
		t := &table{OID: uint32(i + 1), Kind: "r", Schema: "public", QuotedSchema: "public", Name: name,
			Quoted: "public." + name, Access: &pgcatalog.Access{Owns: true, Owner: "boss", UsesSchema: true, CreatesBeside: true}}
		db.values[t.OID] = map[string]float64{}
		for word := range strings.FieldsSeq(columns) {
			word, values, _ := strings.Cut(word, "=")
			word, to, refers := strings.Cut(word, ">")
			word, nullable := strings.CutSuffix(word, "?")
			db.values[t.OID][word], _ = strconv.ParseFloat(values, 64)
			t.Columns = append(t.Columns, pgcatalog.TableColumn{Name: word, Quoted: word, NotNull: !nullable, Base: pgtype.Int4OID})
			if refers {
				k := &pgcatalog.ForeignKey{Name: word, Quoted: word, Columns: []string{word}}
				t.ForeignKeys, referred[k] = append(t.ForeignKeys, k), to
			}
		}
		key := []string{t.Columns[0].Name}
		t.Keys = []pgcatalog.UniqueKey{{Quoted: name + "_pkey", Primary: true, Columns: key, Distinguishes: key}}
		db.defs.Tables = append(db.defs.Tables, t)
	}
	for k, name := range referred {
		to := db.defs.Tables[slices.IndexFunc(db.defs.Tables, func(t *table) bool { return t.Name == name })]
		k.ToOID, k.Referred = to.OID, to.PrimaryKey().Columns
	}
	db.defs.Index()
	return db
}

const rentals = `
	address: address_id city_id>city
	city: city_id
	clerk: clerk_id address_id>address store_id>store
	customer: customer_id address_id>address store_id>store
	film: film_id language_id>language original_language_id?>language
	film_tag: tag film_id>film
	inventory: inventory_id film_id>film store_id>store
	language: language_id
	payment: payment_id customer_id>customer rental_id>rental clerk_id>clerk
	rental: rental_id customer_id>customer=600 inventory_id>inventory=4000 clerk_id>clerk=2
	store: store_id address_id>address`

func TestProposal(t *testing.T) {
	for _, c := range []struct{ name, tables, want string }{
		{"a rental shop, where clerks have as many tables as customers", rentals, `
sharded [{customer customer_id} {payment customer_id} {rental customer_id}]
home [film_tag] blocking [] links [payment (rental_id) to rental] unique [payment_pkey rental_pkey]
ringside table reference address city clerk film inventory language store --wait
ringside table shard customer payment rental --by customer_id --wait`},
		{"tenant_id without a table of tenants", `
			events: id tenant_id
			items: id tenant_id order_id>orders
			orders: id tenant_id currency>currencies
			currencies: code
			migrations: version`, `
sharded [{events tenant_id} {items tenant_id} {orders tenant_id}]
home [migrations] blocking [] links [items (order_id) to orders] unique [events_pkey items_pkey orders_pkey]
ringside table reference currencies --wait
ringside table shard events items orders --by tenant_id --wait`},
		{"the root's id is the children's tenant_id", `
			app_plan: id
			app_project: id tenant_id>app_tenant parent_id?>app_project
			app_task: id billed_to_id>app_tenant tenant_id>app_tenant project_id>app_project
			app_tenant: id plan_id>app_plan
			app_audit: id tenant_id
			django_session: session_key`, `
sharded [{app_audit tenant_id} {app_project tenant_id} {app_task tenant_id} {app_tenant id}]
home [django_session] blocking [] links [app_project (parent_id) to app_project ` +
			`app_task (billed_to_id) to app_tenant ` +
			`app_task (project_id) to app_project] unique [app_audit_pkey app_project_pkey app_task_pkey]
ringside table reference app_plan --wait
ringside table shard app_tenant --by id --wait
ringside table shard app_audit app_project app_task --by tenant_id --wait`},
		{"a grandchild lacks the key", `
			a: tenant_id>tenants
			b: tenant_id>tenants
			c: tenant_id>tenants
			posts: id tenant_id>tenants
			comments: id post_id>posts
			tenants: tenant_id`, `
sharded [{a tenant_id} {b tenant_id} {c tenant_id} {posts tenant_id} {tenants tenant_id}]
home [] blocking [comments] links [] unique [posts_pkey]
ringside table shard a b c posts tenants --by tenant_id --wait`},
		{"no two tables share a key", "a: id parent_id>a\nb: id\nc: id b_id?>b", ""},
	} {
		t.Run(c.name, func(t *testing.T) {
			report := oneShard(t, sketch(c.tables)).judge()
			got := ""
			if p := report.Proposal; p != nil {
				got = fmt.Sprintf("\nsharded %v\nhome %v blocking %v links %v unique %v\n%s",
					p.Sharded, p.Home, p.Blocking, p.Links, p.Unique, strings.Join(p.Commands, "\n"))
			}
			if got != c.want {
				t.Errorf("got %s\nwant %s", got, c.want)
			}
			if text, err := json.Marshal(report.Proposal); err != nil || strings.Contains(string(text), ":null") {
				t.Errorf("%v: %s", err, text)
			}
		})
	}
}

// oneShard returns the facts of a cluster that is yet to be created, with one shard and no keyspace.
func oneShard(t *testing.T, sketched database) *facts {
	f := wellFacts(t)
	f.cfg.Shards, f.databases = []config.Shard{f.cfg.Shards[0]}, f.databases[:1]
	var err error
	if f.topology, err = firstTopology(f.cfg); err != nil {
		t.Fatal(err)
	}
	f.databases[0].defs, f.databases[0].values, f.databases[0].keyspaces = sketched.defs, sketched.values, nil
	return f
}

func TestTheProposalKeepsItsForeignKeysOutOfTheObstacles(t *testing.T) {
	report := oneShard(t, sketch(rentals)).judge()
	rental := report.Tables[slices.IndexFunc(report.Tables, func(t Table) bool { return t.Name == "rental" })]
	if got, want := fmt.Sprint(rental), "{rental customer_id []}"; got != want {
		t.Errorf("got %s, want %s", got, want)
	}
	var text strings.Builder
	const line = "\n    ringside table shard customer payment rental --by customer_id --wait\n"
	if err := report.WriteText(&text); err != nil || !strings.Contains(text.String(), line) {
		t.Errorf("%v:\n%s", err, &text)
	}
}

// musicStore has a parent, invoice, that must be a reference table, and that refers to further tables.
const musicStore = `
	album: album_id artist_id>artist
	artist: artist_id
	customer: customer_id support_id?>employee
	employee: employee_id
	invoice: invoice_id customer_id>customer
	invoice_line: line_id invoice_id>invoice track_id>track
	playlist_track: entry_id track_id>track
	review: review_id artist_id>artist
	track: track_id album_id?>album`

func TestNoTableOfTheProposalIsToldToBeShardedOtherwise(t *testing.T) {
	report := oneShard(t, sketch(musicStore)).judge()
	if !slices.Contains(report.Proposal.Reference, "invoice") {
		t.Fatalf("the proposal is %+v", report.Proposal)
	}
	var text strings.Builder
	if err := report.WriteText(&text); err != nil || strings.Contains(text.String(), "ONLY IF YOU WANT TO SHARD") {
		t.Errorf("%v:\n%s", err, &text)
	}
}

func TestWhatHindersAProposedReferenceTableIsTold(t *testing.T) {
	db := sketch(musicStore)
	db.defs.Find("invoice").Keys[0].Deferrable = true
	report := oneShard(t, db).judge()
	invoice := report.Tables[slices.IndexFunc(report.Tables, func(t Table) bool { return t.Name == "invoice" })]
	if got, want := fmt.Sprint(invoice), "{invoice  [{sharding/primary_key []}]}"; got != want {
		t.Errorf("got %s, want %s", got, want)
	}
}

func TestNothingIsProposedOnceRowsAreSpread(t *testing.T) {
	f := wellFacts(t)
	refer(&f.databases[0], 2, "id", 1)
	if p := f.judge().Proposal; p != nil {
		t.Errorf("proposed: %+v", p)
	}
}

func TestTheProposalNamesKeyspacesByAnotherColumn(t *testing.T) {
	f := oneShard(t, sketch(rentals))
	db := &f.databases[0]
	clear(db.served)
	for _, table := range db.tables() {
		db.keyspaces = append(db.keyspaces, &keyspace.Keyspace{Name: table.Name, ShardBy: table.Columns[0].Name})
		db.served[table.Name] = served{table: table}
	}
	if got, want := f.propose(db, f.layout(db)).Keyspaces, []string{"payment", "rental"}; !slices.Equal(got, want) {
		t.Errorf("got %q, want %q", got, want)
	}
}

func TestNoOtherWayToShardIsOfferedBesideAProposal(t *testing.T) {
	for _, proposal := range []*Proposal{nil, {}} {
		var text strings.Builder
		report := Report{Proposal: proposal, Tables: []Table{{Name: "region", By: "region_id"}}}
		if err := report.WriteText(&text); err != nil {
			t.Fatal(err)
		}
		if offered := strings.Contains(text.String(), "region (by region_id)"); offered != (proposal == nil) {
			t.Errorf("with the proposal %v:\n%s", proposal, &text)
		}
	}
}

func TestATableThatOthersReferToIsNotFreeToShard(t *testing.T) {
	report := oneShard(t, sketch("city: id\ncountry: code capital?>city\nlog: id")).judge()
	var text strings.Builder
	if err := report.WriteText(&text); err != nil {
		t.Fatal(err)
	}
	got := strings.Join(strings.Fields(text.String()), " ")
	for _, want := range []string{"Nothing is in the way of log (by id).", "city id referred to by country"} {
		if !strings.Contains(got, want) {
			t.Errorf("%q is missing:\n%s", want, &text)
		}
	}
}

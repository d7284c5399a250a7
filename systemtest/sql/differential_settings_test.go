package sql

import (
	"fmt"
	"slices"
	"strings"
)

// The requests of TestCachedResultsAnswerAsOneServer whose clients connect and then make their settings.

var acceptedValues = [][2]string{
	{"search_path", "private"}, {"search_path", "public"}, {"timezone", "Asia/Tokyo"}, {"timezone", "utc"},
	{"datestyle", "SQL"}, {"datestyle", "YMD"}, {"intervalstyle", "iso_8601"}, {"extra_float_digits", "-3"},
	{"bytea_output", "escape"}, {"work_mem", "2048"}, {"client_encoding", "latin1"}, {"application_name", "web"},
	{"app.user_id", "1"}, {"app.user_id", "2"}, {"default_transaction_read_only", "on"},
	{"default_transaction_isolation", "serializable"}, {"role", "other"},
}

// sessionValues also has some that a server refuses.
var sessionValues = slices.Concat(acceptedValues, [][2]string{
	{"timezone", "Mars"}, {"extra_float_digits", "99"}, {"work_mem", "much"}, {"log_temp_files", "1"},
	{"enable_nonsense", "on"},
})

var (
	otherSetForms = []string{
		"set time zone 'America/Lima'", "set time zone local", "set time zone -7", "set names 'utf8'", "reset all",
		"set schema 'private'", "set session characteristics as transaction isolation level read committed, read only",
		"discard all",
	}
	// shownNames lacks application_name, for which a session has the sidecar's own until the client sets one.
	shownNames = []string{
		"search_path", "time zone", "datestyle", "work_mem", "client_encoding", "extra_float_digits", "server_version",
		"transaction isolation level", "transaction_read_only", "default_transaction_read_only", "role", "nonsense",
	}
	changedDefaults = []string{
		"datestyle = 'ISO, DMY'", "timezone = 'Europe/Oslo'", "work_mem = '9MB'", "extra_float_digits = 0",
	}
)

// someSetting returns a statement that sets or shows a setting of the session.
func (d *cachedDifferential) someSetting(values [][2]string, how delivery) trialStep {
	v, step := pick(d.random, values...), trialStep{delivery: how}
	switch d.random.IntN(8) {
	case 0:
		step.sql = pick(d.random, otherSetForms...)
	case 1:
		step.sql = fmt.Sprintf(pick(d.random, "reset %s", "set %s to default"), v[0])
	case 2, 3:
		step.sql = "show " + pick(d.random, shownNames...)
	case 4:
		value := "'" + v[1] + "'"
		if how.extended {
			step.arguments, value = []argument{{value: []byte(v[1])}}, "$1"
		}
		step.sql = fmt.Sprintf("select set_config('%s', %s, false)", v[0], value)
	default:
		step.sql = fmt.Sprintf("set %s = '%s'", v[0], v[1])
	}
	return step
}

// someRequest returns the trials of one connection.
func (d *cachedDifferential) someRequest() (trials [][]trialStep) {
	plain := func(sql string) trialStep { return trialStep{sample: sample{sql: sql}} }
	inBlock := sessionValues
	if len(d.shards) > 1 { // there the error of a SET in a block comes with a later statement: see docs/reference/sql.md
		inBlock = acceptedValues
	}
	setting := func() trialStep { return d.someSetting(inBlock, d.anyDelivery()) }
	text := func() string { return d.someSetting(sessionValues, delivery{}).sql }
	read := func() trialStep { return trialStep{sample{sql: pick(d.random, localQueries...)}, d.anyDelivery()} }
	for range 6 {
		steps := []trialStep{d.someSetting(sessionValues, d.anyDelivery())}
		switch end := plain(pick(d.random, "commit", "rollback")); d.random.IntN(8) {
		case 0:
			steps = []trialStep{plain(text() + "; " + text())}
		case 1:
			steps = []trialStep{plain("begin"), setting(), read(), setting(), end}
		case 2:
			steps = []trialStep{plain("begin"), setting(), plain("savepoint a"), setting(), plain("rollback to a"), end}
		case 3:
			steps = append(steps, read())
		}
		trials = append(trials, steps)
	}
	return append(trials, []trialStep{read()}, []trialStep{plain(strings.TrimPrefix(settingsInSession, "Q "))})
}

// playRequest connects a client to a sidecar and to the single server, and compares all answers.
func (d *cachedDifferential) playRequest(user, parameters string, sidecar int, trials [][]trialStep) {
	like := d.readers[0]
	m := mirroredClient{name: "a new client of " + user + parameters}
	direct := dial(d, singleServerAs(d.cluster, user, "single")+parameters)
	defer direct.drop()
	m.single = &respondent{wire: direct, typeNames: like.single.typeNames}
	port := dial(d, dsn(d.Sidecars[sidecar].Postgres, user, "app")+parameters)
	defer port.drop()
	m.sidecars = []*respondent{{wire: port, typeNames: like.sidecars[sidecar].typeNames}}
	for _, steps := range trials {
		d.compare(m, 0, steps...)
		d.last += "; " + steps[len(steps)/2].sql
	}
}

// playSettings repeats generated requests as two roles, before and after a change of the database's defaults. Their
// hits are not counted among those of the other runs.
func (d *cachedDifferential) playSettings(requests int) {
	d.awaitHits()
	before := d.hits(resultHitsMetric) - d.canaries
	alterDefaults := func(how string) {
		d.mustRun("alter database single "+how, d.owner.single)
		d.mustRun("alter database app "+how, pick(d.random, d.owner.sidecars...))
	}
	for n := range requests {
		trials, sidecar := d.someRequest(), d.random.IntN(len(d.Sidecars))
		play := func(cause string) {
			for _, user := range []string{"app", "app", "other"} {
				d.last = cause
				d.playRequest(user, pick(d.random, "", "", "&work_mem=5MB&timezone=Asia/Seoul"), sidecar, trials)
			}
		}
		play("the login")
		if n%10 == 0 {
			change := pick(d.random, changedDefaults...)
			alterDefaults("set " + change)
			play("the default " + change)
			alterDefaults("reset " + strings.Fields(change)[0])
			d.awaitHits()
		}
	}
	hits := d.hits(resultHitsMetric) - d.canaries - before
	d.canaries += hits
	d.Logf("%d hits in %d requests with session settings", hits, requests)
	if 3*hits < requests {
		d.Error("want a hit for every third generated request, on average")
	}
}

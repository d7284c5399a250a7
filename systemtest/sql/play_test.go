package sql

import (
	"fmt"
	"maps"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"sync/atomic"
	"testing"

	"github.com/jackc/pgx/v5/pgproto3"
)

// A scenario is what some clients send. It states no answer: it runs on PostgreSQL first, and the endpoint has to give
// the same answers. In its texts {id} is the key of a row of users, and {name} is a name that is free for a table, a
// function or a channel.
type scenario struct {
	name     string
	sessions int // how many its clients hold at a time; default 1
	run      func(p *play)
}

// likePostgres runs the scenarios in two places: on one shard with no session to spare, so that the clients follow each
// other on the same ones; and on two shards, with a row that is not on the home shard.
func likePostgres(t *testing.T, scenarios []scenario) {
	for _, s := range scenarios {
		t.Run(s.name+"/few sessions", func(t *testing.T) {
			c := fewSessions(t)
			compare(c, 0, newCrowd(c, max(s.sessions, 1)), s.run)
		})
		t.Run(s.name+"/second shard", func(t *testing.T) { compare(twoShards(t), 1, nil, s.run) })
	}
}

// plays numbers the runs of scenarios, so that each has its own row and name.
var plays atomic.Int64

// compare runs a scenario on a shard and then on the endpoint.
func compare(c *cluster, shard int, others *crowd, run func(*play)) {
	c.Helper()
	n := plays.Add(1)
	id, name := c.keysOn(shard, 1000+100*n, 1)[0], fmt.Sprintf("play_%d", n)
	owner := connect(c, c.direct(shard, "app"))
	perform := func(p *play) {
		owner.exec(fmt.Sprintf(`drop table if exists %[1]s cascade; drop function if exists %[1]s;
			delete from users where id = %[2]d; insert into users values (%[2]d, 'Ada')`, name, id))
		p.t, p.names = c, strings.NewReplacer("{id}", strconv.FormatInt(id, 10), "{name}", name)
		run(p)
		for _, a := range p.actors {
			a.w.drop()
		}
		p.record("the row in the end", owner.exec("select name, visits from users where id = $1", id))
	}
	oracle := &play{dsn: c.direct(shard, "app")}
	perform(oracle)
	for _, a := range oracle.actors { // their sessions may have locks yet
		owner.await("", "select pid from pg_stat_activity where pid = $1", a.w.PID)
	}
	perform(&play{dsn: c.endpoint(), want: oracle.answers, others: others})
}

// A play is one run of a scenario.
type play struct {
	t       testing.TB
	dsn     string
	names   *strings.Replacer
	others  *crowd // nil: the clients may get any session
	actors  []*actor
	history []string
	answers []string
	want    []string // PostgreSQL's answers; nil while it is being asked

	differences int
}

func (p *play) record(what, answer string) {
	p.t.Helper()
	if n := len(p.answers); p.want != nil && answer != p.want[n] {
		p.t.Errorf("after\n%s\n%s:\n  endpoint: %.2000s\nPostgreSQL: %.2000s",
			strings.Join(p.history[max(0, len(p.history)-40):], "\n"), what, answer, p.want[n])
		if p.history, p.differences = nil, p.differences+1; p.differences == 3 {
			p.t.FailNow() // later ones mostly follow from these
		}
	}
	p.answers = append(p.answers, answer)
	p.history = append(p.history, fmt.Sprintf("    -> %.300s", answer))
}

// shuffle makes the clients go on in another session. It fails if they have kept all that they may use.
func (p *play) shuffle() {
	p.t.Helper()
	p.history = append(p.history, "(shuffle)")
	if p.others != nil {
		p.others.shuffle()
	}
}

// An actor is a client of a play.
type actor struct {
	p    *play
	name string
	w    *wire
}

// client connects with more start-up parameters, each as "name=value".
func (p *play) client(parameters ...string) *actor {
	p.t.Helper()
	name := string(rune('a' + len(p.actors)))
	return p.connect(name, strings.Join(append([]string{p.dsn, "application_name=" + name}, parameters...), "&"))
}

// twins connects two clients with equal settings, between which no difference makes the sidecar reset a session.
func (p *play) twins() (a, b *actor) {
	p.t.Helper()
	dsn := p.dsn + "&application_name=twin"
	return p.connect("a", dsn), p.connect("b", dsn)
}

func (p *play) connect(name, dsn string) *actor {
	p.t.Helper()
	a := &actor{p: p, name: name, w: dial(p.t, dsn)}
	p.actors = append(p.actors, a)
	return a
}

func (a *actor) send(messages ...pgproto3.FrontendMessage) {
	a.p.t.Helper()
	var sent []pgproto3.FrontendMessage
	var texts []string
	for _, message := range messages {
		message, text := fillIn(a.p.names, message)
		sent, texts = append(sent, message), append(texts, text)
	}
	a.p.history = append(a.p.history, fmt.Sprintf("%s: %.1000s", a.name, strings.Join(texts, " ")))
	a.w.send(sent...)
}

var parameterStatus = regexp.MustCompile(`Status\(([^()]|\([^()]*\))*\) `)

// until reads up to the first answer that begins with prefix. Of ParameterStatus only the effect counts, since a server
// may send it at any time, and more than once.
func (a *actor) until(prefix string) {
	a.p.t.Helper()
	a.w.lastError.Message = ""
	before := maps.Clone(a.w.ParameterStatuses)
	answer, err := a.w.read(prefix)
	if err != nil {
		a.p.t.Fatalf("after\n%s\n%s: %v", strings.Join(a.p.history, "\n"), a.name, err)
	}
	answer = parameterStatus.ReplaceAllString(answer, "")
	for _, name := range slices.Sorted(maps.Keys(a.w.ParameterStatuses)) {
		if value := a.w.ParameterStatuses[name]; value != before[name] {
			answer += fmt.Sprintf(" with %s=%s", name, value)
		}
	}
	a.p.record(fmt.Sprintf("%s reads (last error: %q)", a.name, a.w.lastError.Message), answer)
}

// ask sends the messages and a Sync.
func (a *actor) ask(messages ...pgproto3.FrontendMessage) {
	a.p.t.Helper()
	a.send(append(messages, msgSync)...)
	a.until("Ready")
}

// query sends each text by the simple protocol, after the answer to the one before.
func (a *actor) query(texts ...string) {
	a.p.t.Helper()
	for _, sql := range texts {
		a.send(msgQuery(sql))
		a.until("Ready")
	}
}

// execute is query by the extended protocol.
func (a *actor) execute(texts ...string) {
	a.p.t.Helper()
	for _, sql := range texts {
		a.ask(msgsOnce(sql)...)
	}
}

// fillIn returns a message with the names of a play in it, and a text that describes it.
func fillIn(names *strings.Replacer, message pgproto3.FrontendMessage) (pgproto3.FrontendMessage, string) {
	switch m := message.(type) {
	case *pgproto3.Query:
		sql := names.Replace(m.String)
		return msgQuery(sql), fmt.Sprintf("Query(%s)", sql)
	case *pgproto3.Parse:
		sql := names.Replace(m.Query)
		return msgParse(m.Name, sql, m.ParameterOIDs...), fmt.Sprintf("Parse(%q, %s)", m.Name, sql)
	case *pgproto3.Bind:
		bind := *m
		bind.Parameters = nil
		for _, value := range m.Parameters {
			bind.Parameters = append(bind.Parameters, []byte(names.Replace(string(value))))
		}
		return &bind, fmt.Sprintf("Bind(%q, %q, %q)", m.DestinationPortal, m.PreparedStatement, bind.Parameters)
	case *pgproto3.Execute:
		return m, fmt.Sprintf("Execute(%q, %d)", m.Portal, m.MaxRows)
	case *pgproto3.Describe:
		return m, fmt.Sprintf("Describe(%c, %q)", m.ObjectType, m.Name)
	case *pgproto3.Close:
		return m, fmt.Sprintf("Close(%c, %q)", m.ObjectType, m.Name)
	}
	return message, strings.TrimPrefix(fmt.Sprintf("%T", message), "*pgproto3.")
}

// Short ways to write messages.
var (
	msgSync     = &pgproto3.Sync{}
	msgFlush    = &pgproto3.Flush{}
	msgCopyDone = &pgproto3.CopyDone{}
)

func msgQuery(sql string) *pgproto3.Query { return &pgproto3.Query{String: sql} }

func msgParse(name, sql string, types ...uint32) *pgproto3.Parse {
	return &pgproto3.Parse{Name: name, Query: sql, ParameterOIDs: types}
}

func msgBind(portal, statement string, values ...string) *pgproto3.Bind {
	bind := &pgproto3.Bind{DestinationPortal: portal, PreparedStatement: statement}
	for _, value := range values {
		bind.Parameters = append(bind.Parameters, []byte(value))
	}
	return bind
}

func msgExecute(portal string, rows uint32) *pgproto3.Execute {
	return &pgproto3.Execute{Portal: portal, MaxRows: rows}
}

func msgDescribe(kind byte, name string) *pgproto3.Describe {
	return &pgproto3.Describe{ObjectType: kind, Name: name}
}

func msgClose(kind byte, name string) *pgproto3.Close {
	return &pgproto3.Close{ObjectType: kind, Name: name}
}

func msgCopyData(data string) *pgproto3.CopyData { return &pgproto3.CopyData{Data: []byte(data)} }

// msgsRun run a prepared statement in the unnamed portal.
func msgsRun(statement string, values ...string) []pgproto3.FrontendMessage {
	return []pgproto3.FrontendMessage{msgBind("", statement, values...), msgDescribe('P', ""), msgExecute("", 0)}
}

// msgsOnce run each text as the unnamed statement.
func msgsOnce(texts ...string) (messages []pgproto3.FrontendMessage) {
	for _, sql := range texts {
		messages = append(append(messages, msgParse("", sql)), msgsRun("")...)
	}
	return messages
}

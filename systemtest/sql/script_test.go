package sql

import (
	"fmt"
	"strconv"
	"strings"

	"github.com/jackc/pgx/v5/pgproto3"
)

// A script is what a client sends, as steps separated by "|". A step is a letter and its arguments, in which "-" is the
// empty name:
//
//	Q sql                         Query              H  Flush     d text  CopyData, one line
//	P statement sql               Parse              S  Sync      c       CopyDone
//	B portal statement values...  Bind, in text                   f       CopyFail
//	E portal [rows]               Execute            F  FunctionCall of pg_is_in_recovery
//	DS, DP, CS, CP name           Describe or Close of a statement or portal
//	W [prefix]                    no message: wait for the next ReadyForQuery, or for an answer that begins so
//
// {key} stands for a shard key, and {KEY} for another one on the same shard.
type script string

func (s script) steps(keys []int64) []string {
	text := strings.NewReplacer("{key}", fmt.Sprint(keys[0]), "{KEY}", fmt.Sprint(keys[1])).Replace(string(s))
	return strings.Split(text, "|")
}

// scriptMessage returns the message of a step, or nil for a wait.
func scriptMessage(step string) pgproto3.FrontendMessage {
	letter, rest, _ := strings.Cut(step, " ")
	words := strings.Fields(rest)
	name := func(i int) string { return strings.TrimPrefix(words[i], "-") }
	switch letter {
	case "Q":
		return &pgproto3.Query{String: rest}
	case "P":
		_, sql, _ := strings.Cut(rest, " ")
		return &pgproto3.Parse{Name: name(0), Query: sql}
	case "B":
		bind := &pgproto3.Bind{DestinationPortal: name(0), PreparedStatement: name(1)}
		for _, value := range words[2:] {
			bind.Parameters = append(bind.Parameters, []byte(value))
		}
		return bind
	case "E":
		rows, _ := strconv.Atoi(words[len(words)-1])
		return &pgproto3.Execute{Portal: name(0), MaxRows: uint32(rows)}
	case "DS", "DP":
		return &pgproto3.Describe{ObjectType: letter[1], Name: name(0)}
	case "CS", "CP":
		return &pgproto3.Close{ObjectType: letter[1], Name: name(0)}
	case "H":
		return &pgproto3.Flush{}
	case "S":
		return &pgproto3.Sync{}
	case "d":
		return &pgproto3.CopyData{Data: []byte(rest + "\n")}
	case "c":
		return &pgproto3.CopyDone{}
	case "f":
		return &pgproto3.CopyFail{Message: "given up"}
	case "F":
		const pgIsInRecovery = 3810
		return &pgproto3.FunctionCall{Function: pgIsInRecovery}
	case "W":
		return nil
	}
	panic("unknown step " + step)
}

// play sends a script and a Terminate, and returns all answers.
func (w *wire) play(s script, keys []int64) string {
	w.t.Helper()
	var answers []string
	var pending []pgproto3.FrontendMessage
	for _, step := range s.steps(keys) {
		if message := scriptMessage(step); message != nil {
			pending = append(pending, message)
			continue
		}
		prefix, named := strings.CutPrefix(step, "W ")
		if !named {
			prefix = "Ready"
		}
		w.send(pending...)
		answers, pending = append(answers, w.until(prefix)), nil
	}
	w.send(append(pending, &pgproto3.Terminate{})...)
	return strings.Join(append(answers, w.until(closed)), " ")
}

// A scriptWriter makes a script of any bytes, each of which is one choice.
type scriptWriter struct {
	choices []byte
	steps   []string
}

func choose[T any](w *scriptWriter, among ...T) T {
	if len(w.choices) == 0 {
		return among[0]
	}
	chosen := among[int(w.choices[0])%len(among)]
	w.choices = w.choices[1:]
	return chosen
}

func (w *scriptWriter) add(words ...string) { w.steps = append(w.steps, strings.Join(words, " ")) }

// statement returns a statement for the shard of the keys or for any, which is the only one to use $1.
func (w *scriptWriter) statement(key string) (sql string, keyed bool) {
	sql = choose(w,
		"select n from probes where id = $1", "select n, g from probes, generate_series(1, 3) g where id = $1",
		"update probes set n = n + 1 where id = $1 returning n", "insert into probes values ($1, 0)",
		"delete from probes where id = $1", "select 1 / n from probes where id = $1 for update",
		"select 1", "select 1 / 0", "select nonsense", "", "show work_mem", "set work_mem = '1MB'",
		"set local work_mem = '2MB'", "reset all", "begin", "begin", "begin isolation level repeatable read",
		"set transaction read only", "commit", "rollback", "commit and chain", "savepoint a", "release a",
		"rollback to a", "deallocate all", "deallocate a")
	return strings.ReplaceAll(sql, "$1", key), strings.Contains(sql, "$1")
}

func (w *scriptWriter) query() {
	sql, _ := w.statement("{key}")
	for choose(w, false, false, true) {
		more, _ := w.statement("{KEY}")
		sql += "; " + more
	}
	w.add("Q", sql)
}

// extended adds a message, or the three that run a statement. It uses keyed to tell which statements have a parameter.
func (w *scriptWriter) extended(keyed map[string]bool) {
	name, portal := choose(w, "-", "-", "a", "b"), choose(w, "-", "-", "p")
	for _, letter := range strings.Fields(choose(w,
		"P B E", "P B E", "P B E", "P B DP E", "P DS", "B E", "B E", "P", "B", "E", "DS", "DP", "CS", "CP", "H")) {
		switch letter {
		case "P":
			var sql string
			sql, keyed[name] = w.statement("$1")
			w.add(letter, name, sql)
		case "B":
			if w.add(letter, portal, name); keyed[name] {
				w.steps[len(w.steps)-1] += choose(w, " {key}", " {key}", " {KEY}", " nonsense")
			}
		case "E":
			w.add(letter, portal, choose(w, "0", "0", "1"))
		case "DS", "CS":
			w.add(letter, name)
		case "DP", "CP":
			w.add(letter, portal)
		default:
			w.add(letter)
		}
	}
}

// scriptOf returns a legal script. It either waits after each Query and Sync, or sends everything at once, and then may
// have a Query or stray messages of COPY where a Sync would be usual.
func scriptOf(choices []byte) script {
	w := &scriptWriter{choices: choices[:min(len(choices), 200)]}
	keyed, waits := map[string]bool{}, choose(w, true, false)
	for w.add("H"); len(w.choices) > 0; {
		if choose(w, true, false) {
			w.query()
		} else {
			for more := true; more; more = choose(w, false, true) {
				w.extended(keyed)
			}
			if waits {
				w.add("S")
			} else {
				w.add(choose(w, "S", "S", "S", "H", "c", "d stray"))
			}
		}
		if waits {
			w.add("W")
		}
	}
	w.add("S")
	return script(strings.Join(w.steps, "|"))
}

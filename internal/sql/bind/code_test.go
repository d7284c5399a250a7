package bind

import (
	"fmt"
	"strings"
	"testing"

	"ringside/internal/pgcatalog"
)

// codeSchema has the sharded tables acct, item and label, the last by a text. The function fires is item's trigger.
func codeSchema(trigger pgcatalog.Code, source string) *Schema {
	ints := func(names ...string) (columns []pgcatalog.Column) {
		for _, name := range names {
			columns = append(columns, pgcatalog.Column{Name: name, Type: OIDInt4, Modifier: -1})
		}
		return columns
	}
	function := func(oid uint32, name, language, source string, arguments ...pgcatalog.Argument) pgcatalog.Function {
		return pgcatalog.Function{OID: oid, Schema: "public", Name: name, Language: language, Source: source, Arguments: arguments}
	}
	trigger.Kind, trigger.Name, trigger.Events, trigger.Function = "trigger", "t", pgcatalog.OnInsert, 1
	numbered := append(ints("acct"), pgcatalog.Column{Name: "id", Type: OIDInt4, Identity: "a", UsesSequence: true, Sequence: 6})
	return NewSchema(pgcatalog.Snapshot{
		Relations: []pgcatalog.Relation{
			{OID: 1, Schema: "public", Name: "acct", Kind: "r", Columns: ints("id", "bal")},
			{OID: 2, Schema: "public", Name: "item", Kind: "r", Columns: ints("acct", "peer", "n"), Code: []pgcatalog.Code{trigger}},
			{OID: 3, Schema: "public", Name: "audit", Kind: "r", Columns: ints("n")},
			{OID: 4, Schema: "public", Name: "conf", Kind: "r", Columns: ints("n")},
			{OID: 5, Schema: "public", Name: "label", Kind: "r", Columns: []pgcatalog.Column{{Name: "k", Type: OIDText}}},
			{OID: 6, Schema: "public", Name: "number", Kind: "S"},
			{OID: 7, Schema: "public", Name: "log", Kind: "r", Columns: numbered},
			{OID: 8, Schema: "public", Name: "history", Kind: "r", Columns: ints("at", "acct", "peer", "n")},
			{OID: 9, Schema: "archive", Name: "acct", Kind: "r"},
		},
		Functions: []pgcatalog.Function{
			function(1, "fires", "plpgsql", source),
			function(2, "bump", "sql", "update acct set bal = 1 where id = k", pgcatalog.Argument{Name: "k", Type: OIDInt8}),
			function(3, "hidden", "sql", "delete from item where item.acct = acct", pgcatalog.Argument{Name: "acct", Type: OIDInt4}),
			function(4, "of_row", "plpgsql", "begin perform bump(r.acct); end", pgcatalog.Argument{Name: "r", Row: 2}),
			function(5, "next", "plpgsql", "begin k := k + 1; perform bump($1); end", pgcatalog.Argument{Name: "k", Type: OIDInt4}),
			function(6, "python", "plpython3u", "plpy.execute('select 1')"),
		},
	}, []ShardedTable{
		{Name: "public.acct", Column: "id"}, {Name: "public.item", Column: "acct"}, {Name: "public.label", Column: "k"},
		{Name: "public.log", Column: "acct"}, {Name: "public.history", Column: "acct"},
	}, ReferenceTable{Name: "public.conf", Complete: true})
}

func needsOfItem(s *Schema) string {
	var needs []string
	for _, c := range s.CodeOfTable(2, pgcatalog.OnInsert) {
		needs = append(needs, [...]string{"all", "home", "one", "sequence"}[c.Need])
	}
	return strings.Join(needs, " ")
}

// Promise P10: a trigger runs on its row's shard only if it is proved to stay within that row's key.
func TestWhatARowTriggerNeeds(t *testing.T) {
	for source, want := range map[string]string{
		`begin new.n := 1; if new.audit is distinct from old.audit then raise 'from audit'; end if; return new; end`:    "",
		`begin update acct set bal = bal + new.n where id = new.acct; end`:                                              "",
		`begin UPDATE ONLY "public"."acct" a set bal = 1 where a.id in (old.acct, NEW."acct"); end`:                     "",
		`begin select n into strict new.n from conf; insert into label values (new.acct::text); end`:                    "",
		`begin insert into history select 1, new.*; insert into history values (2, old.*); end`:                         "",
		`declare k acct.id%type := coalesce(new.acct, old.acct); begin delete from item where acct = k; end`:            "",
		`declare r item%rowtype; begin r := case when true then old else new end; r.n := 1; perform of_row(r); end`:     "",
		`<<b>> declare r record; begin for r in select * from item where acct = new.acct loop null; end loop; end`:      "",
		`begin if (select count(*) from item i join acct on acct.id = i.acct where id = new.acct) > 1 then end if; end`: "",
		`begin perform bump(k => new.acct); with audit as (select 1) select from audit; end`:                            "",
		`begin insert into log (acct, id) values (new.acct, 1); perform pg_notify('a', 'b'); end`:                       "",
		EachShard + ` begin delete from audit; end`:                                                                     "",

		`begin update acct set bal = 1 where id = new.peer; end`:                                                  "all",
		`begin update acct set bal = 1 where id = 7; end`:                                                         "all",
		`begin update acct set bal = 1 where id = new.acct or bal = 0; end`:                                       "all",
		`begin update item set acct = new.acct where acct = old.acct; end`:                                        "all",
		`begin insert into history select new.*; end`:                                                             "all",
		`begin new.acct := 3; perform bump(new.acct); end`:                                                        "all",
		`begin select 3 into new.acct; perform bump(new.acct); end`:                                               "all",
		`declare k int := new.acct; begin perform bump(k); k = 2; end`:                                            "all",
		`declare k int := new.acct; begin for k in 1..3 loop perform bump(k); end loop; end`:                      "all",
		`declare k int := new.acct; j int; begin j := k; get diagnostics k = row_count; perform bump(j); end`:     "all",
		`declare k int := new.acct; a alias for k; begin a := 1; perform bump(k); end`:                            "all",
		`declare k numeric := new.acct; begin insert into label values (k); end`:                                  "all",
		`declare r acct; begin r := new; perform bump(r.acct); end`:                                               "all",
		`declare k int := new.acct; c cursor (k int) for select from acct where id = k; begin open c(1); end`:     "all",
		`#variable_conflict use_column declare id int := new.acct; begin delete from acct a where a.id = id; end`: "all",
		`begin perform bump(new.peer); end`:                                                                       "all",
		`begin perform hidden(new.acct); end`:                                                                     "all",
		`begin perform next(new.acct); end`:                                                                       "all",
		`begin raise notice '%', (select max(bal) from acct) using hint = 'x'; end`:                               "all",
		`begin new.n := count(*) from acct; end`:                                                                  "all",
		`begin case (select 1 from acct) when 1 then null; end case; end`:                                         "all",
		`begin for i in 1..(select count(*) from acct) loop exit when false; end loop; end`:                       "all home", // by its words
		`begin execute 'select 1'; end`:                                                                           "all",
		`begin perform python(); end`:                                                                             "all",
		`begin create table if not exists t (); end`:                                                              "all",

		`begin insert into audit values (1); end`:                                    "home",
		`begin perform from acct a, audit where a.id = new.acct; end`:                "home",
		`begin delete from archive.acct; end`:                                        "home",
		`begin null; exception when others then insert into scratch values (1); end`: "home",
		`begin perform pg_advisory_xact_lock(new.acct); end`:                         "home",
		`begin new.n := nextval(tg_argv[0]); end`:                                    "home",
		`begin new.n := nextval('public."number"'::regclass); end`:                   "sequence",
		`begin insert into log (acct) values (new.acct); end`:                        "sequence",
		`begin insert into log values (new.acct, default); delete from audit; end`:   "home sequence",
	} {
		if got := needsOfItem(codeSchema(pgcatalog.Code{}, source)); got != want {
			t.Errorf("%s\nneeds %q, want %q", source, got, want)
		}
		if got := needsOfItem(codeSchema(pgcatalog.Code{Local: true}, source)); got != "" {
			t.Errorf("%s\nneeds %q although its comment vouches for it", source, got)
		}
	}
}

// A statement trigger fires on each shard. That is right if its effect is a sum over the shard keys.
func TestWhatAStatementTriggerNeeds(t *testing.T) {
	for statement, want := range map[string]string{
		`raise exception 'read only'`:                                                                      "",
		`insert into history select 1, acct, peer, n from added`:                                           "",
		`update acct set bal = s.n from (select acct, sum(n) n from added group by 1) s where s.acct = id`: "",
		`delete from acct where id in (select a.acct from added a)`:                                        "",
		`delete from acct where id in (select acct from added limit 1)`:                                    "one",
		`update acct set bal = (select count(*) from added) where id in (select acct from added)`:          "one",
		`insert into history select count(*) over (), acct from added`:                                     "one",
		`if (select count(*) from added) > 9 then raise 'many'; end if`:                                    "one",
		`notify changes`: "one",
		`delete from acct where id in (select peer from added)`: "all one",
		`update acct set bal = 0`:                               "all",
	} {
		s := codeSchema(pgcatalog.Code{PerStatement: true, Transitions: []string{"added"}}, "begin "+statement+"; end")
		if got := needsOfItem(s); got != want {
			t.Errorf("%s\nneeds %q, want %q", statement, got, want)
		}
	}
}

func TestOnlyAChangeOfRoutingIsFenced(t *testing.T) {
	local := codeSchema(pgcatalog.Code{}, "begin new.n := 1; end")
	for source, want := range map[string]string{
		"begin new.n := 2; end":        "[]",
		"begin delete from audit; end": "[fires item]",
	} {
		if got := fmt.Sprint(codeSchema(pgcatalog.Code{}, source).Rerouted(local)); got != want {
			t.Errorf("%s: got %s, want %s", source, got, want)
		}
	}
}

func FuzzCode(f *testing.F) {
	f.Add(`<<a>> declare k int := new.acct; begin case k when 1 then update acct set bal = 1 where id = k; end case; end`)
	f.Add(`begin insert into history default values; with a as (delete from acct) insert into log select * from added; end`)
	f.Add(`declare; begin for in loop; execute into; select into; x[ := ; a. ; case`)
	f.Fuzz(func(t *testing.T, source string) {
		s := codeSchema(pgcatalog.Code{Transitions: []string{"added"}}, "begin delete from acct; end;"+source)
		if got := needsOfItem(s); !strings.HasPrefix(got, "all") {
			t.Errorf("the trigger deletes all rows, and needs %q", got)
		}
	})
}

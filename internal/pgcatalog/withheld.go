package pgcatalog

import (
	"fmt"
	"slices"
	"strings"
)

// Managed services revoke, replace or remove some of PostgreSQL's functions, so only a call shows whether one works.

// WithheldCodes returns the SQLSTATEs of such a call: insufficient_privilege, object_not_in_prerequisite_state,
// feature_not_supported and undefined_function.
func WithheldCodes() []string { return []string{"42501", "55000", "0A000", "42883"} }

// A Feature is something that needs functions of the server. Its value says what happens without them.
type Feature string

// The features.
const (
	Serving Feature = "ringside cannot be set up there, or its statements fail"
	Guards  Feature = "tables cannot be sharded or made reference tables"
	Results Feature = "results cannot be cached, and a table that has the trigger for that cannot be written " +
		"until `ringside table uncache` removes it"
	Following  Feature = "direct writes are not seen, and rows are cached only briefly"
	SlotUpkeep Feature = "the replication slot may retain WAL unnoticed, and may have to be dropped by hand"
	Copies     Feature = "tables cannot be distributed or copied to other shards"
	Moves      Feature = "rows cannot move between shards"
	Standbys   Feature = "standbys cannot be seen, and moves cannot wait for asynchronous ones"
	Failovers  Feature = "a failover that loses commits is not reported as such"
	Replicas   Feature = "replicas cannot be used"
	Unblocking Feature = "the locks of a frozen sidecar may stay until its sessions end"
	Logins     Feature = "open sessions of the SQL port do not follow ALTER ROLE"
	Diagnosis  Feature = "some reports lack details"
)

// The functions that other statements depend on by name.
const (
	emitMessage   = "pg_logical_emit_message"
	listSenders   = "pg_stat_get_wal_senders"
	listSlots     = "pg_get_replication_slots"
	serverAddress = "inet_server_addr"
)

// A trial is a call that changes nothing.
type trial struct {
	function, arguments string
	features            []Feature
}

// trials lists the administrative functions that ringside calls, directly or through a system view.
func trials() []trial {
	// With these a strict function does not run. Unlike a constant, they still make the server check the privilege.
	const noInt, noOID, noName = "(select null::int)", "(select null::oid)", "(select null::name)"
	// A message would use up a transaction id, so only a replacement of PostgreSQL's own function is given one.
	const noContent = `(select min('') from pg_proc where proname = '` + emitMessage + `' and not prosrc ^@ proname)`
	try := func(function, arguments string, features ...Feature) trial {
		return trial{function, arguments, features}
	}
	return []trial{
		try("pg_postmaster_start_time", "", Serving),
		try("pg_is_in_recovery", "", Serving),
		try("pg_relation_filepath", "'pg_class'", Serving),
		try("pg_lock_status", "", Serving),
		try("pg_prepared_xact", "", Serving),
		try("pg_sequence_last_value", "(select null::regclass)", Serving),
		try("pg_sleep", "0", Serving),
		try("pg_stat_get_activity", "0", Serving),
		try("pg_stat_clear_snapshot", "", Serving),
		try("pg_stat_get_xact_numscans", "0", Serving),
		try("pg_stat_get_xact_tuples_inserted", "0", Serving),
		try("pg_stat_get_xact_tuples_updated", "0", Serving),
		try("pg_stat_get_xact_tuples_deleted", "0", Serving),
		try("lo_create", noOID, Serving),
		try("lo_put", noOID+", 0, ''", Serving),
		try("pg_try_advisory_lock", noInt+", 0", Serving),
		try("pg_advisory_xact_lock", noInt+", 0", Serving),
		try("pg_advisory_xact_lock_shared", noInt+", 0", Serving, Guards),
		try("pg_current_xact_id_if_assigned", "", Serving, Guards),
		try("pg_xact_status", "'2'", Serving, Guards),

		try(emitMessage, "true, 'ringside_trial', "+noContent, Results, Following, Copies, Moves),
		try(listSlots, "", Following, Moves),
		try("pg_current_snapshot", "", Following),
		try("pg_current_wal_lsn", "", SlotUpkeep),
		try("pg_replication_slot_advance", noName+", '0/1'", SlotUpkeep),
		try("pg_drop_replication_slot", noName, SlotUpkeep),
		try("pg_wal_lsn_diff", "'0/1', '0/1'", SlotUpkeep),
		try("pg_walfile_name", "'0/1'", Failovers, Replicas),
		try("pg_current_wal_flush_lsn", "", Failovers),
		try("pg_last_wal_replay_lsn", "", Failovers, Replicas),
		try("pg_current_wal_insert_lsn", "", Replicas),
		try("pg_control_system", "", Replicas),
		try("pg_stat_get_wal_receiver", "", Replicas),
		try(listSenders, "", Standbys),
		try("pg_terminate_backend", noInt+", 0", Unblocking, Moves),
		try("pg_cancel_backend", noInt, Unblocking),
		try("pg_conf_load_time", "", Logins),
		try("pg_blocking_pids", noInt, Diagnosis),
		try(serverAddress, "", Diagnosis),
	}
}

// trialSQL takes a function, its arguments, and the conditions that mean a refusal.
const trialSQL = `begin
	perform pg_catalog.%[1]s(%[2]s);
exception when %[3]s then
	refused := refused || jsonb_build_object('function', '%[1]s', 'grant', (
		select 'grant execute on function ' || string_agg(oid::regprocedure::text, ', ' order by oid) || ' to public'
		from pg_proc where proname = '%[1]s' and pronamespace = 'pg_catalog'::regnamespace and sqlstate = '42501'));
end;
`

// TrialsSQL returns statements that give a list of Refusal as JSON. They write nothing.
func TrialsSQL() string { return trialsSQL(trials()...) }

// MessageTrialSQL is TrialsSQL for pg_logical_emit_message alone. It writes a message, and so also finds a refusal
// inside the server's own code. Its transaction must be rolled back.
func MessageTrialSQL() string {
	return trialsSQL(trial{function: emitMessage, arguments: "true, 'ringside_trial', ''"})
}

// trialsSQL catches the errors, which would otherwise be in the server's log each time.
func trialsSQL(all ...trial) string {
	conditions := "sqlstate '" + strings.Join(WithheldCodes(), "' or sqlstate '") + "'"
	var calls strings.Builder
	for _, t := range all {
		fmt.Fprintf(&calls, trialSQL, t.function, t.arguments, conditions)
	}
	return `do $$ declare refused jsonb := '[]'; begin ` + calls.String() +
		`perform set_config('ringside.refused', refused::text, true); end $$;
select current_setting('ringside.refused')`
}

// A Refusal is a function that the server withholds from the session's role.
type Refusal struct {
	Function string
	Grant    string // the statement that restores PostgreSQL's default; empty if no privilege is missing
}

// Withheld is all that a server refuses.
type Withheld []Refusal

func (w Withheld) has(function string) bool {
	return slices.ContainsFunc(w, func(r Refusal) bool { return r.Function == function })
}

// Features returns those that lack a function.
func (w Withheld) Features() (lost []Feature) {
	for _, t := range trials() {
		for _, f := range t.features {
			if w.has(t.function) && !slices.Contains(lost, f) {
				lost = append(lost, f)
			}
		}
	}
	return lost
}

// From returns the functions that a feature lacks; nil if it works.
func (w Withheld) From(f Feature) (lacking Withheld) {
	for _, r := range w {
		if slices.Contains(Withheld{r}.Features(), f) {
			lacking = append(lacking, r)
		}
	}
	return lacking
}

// Cause names the functions.
func (w Withheld) Cause() string {
	var names []string
	for _, r := range w {
		names = append(names, r.Function)
	}
	return "the server withholds " + strings.Join(names, ", ")
}

// Cure says how to get the functions.
func (w Withheld) Cure() string {
	var grants []string
	for _, r := range w {
		if r.Grant == "" {
			return "ask the server's provider how to enable that; it may take turning on logical replication"
		}
		grants = append(grants, r.Grant)
	}
	return "as a superuser, run `" + strings.Join(grants, "; ") + "` there"
}

// Avoid returns a statement that takes the views and the address which the server withholds for empty.
func (w Withheld) Avoid(sql string) string {
	for function, view := range map[string]string{listSenders: "pg_stat_replication", listSlots: "pg_replication_slots"} {
		if w.has(function) {
			sql = strings.ReplaceAll(sql, "from "+view, "from unnest(null::"+view+"[])")
		}
	}
	if w.has(serverAddress) {
		sql = strings.ReplaceAll(sql, serverAddress+"()", "null::inet")
	}
	return sql
}

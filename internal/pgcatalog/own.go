package pgcatalog

import (
	"slices"
	"strings"

	"ringside/shard"
)

// This file names what ringside keeps in the schema ringside. An application may have objects of its own there too.

// OwnFunctions are the functions that any build has put into the schema of a shard.
var OwnFunctions = strings.Fields(`admit(int,text) adopt_forwarding_object(boolean) attach(regclass,name)
	check_table(regclass,name) claim_watch(text,text,boolean,interval) column_text(record,text) detach(regclass)
	fence(int,bigint,int) fence(int,text,bigint,int) forward() forwarded(int,text) forwarding_object() guard()
	guard_arguments(regclass,name) guard_root(regclass) guard_table(regclass,name) guard_truncate()
	guard_truncation(regclass) guarded(regclass,text[]) has_column(oid,text) has_guard(regclass,text[])
	has_index(regclass,name) index_column(regclass,name) index_definition(regclass,name) index_key(regclass)
	index_parent(regclass,name) key_columns(regclass) make_forwarding_object() mark_forwarding_object(oid)
	note_owner_changed() note_unknown(regclass) noted_key(text[],record) primary_key(regclass) refuse(text,text,text)
	shard_column(regclass,text) shard_key(regclass,record) stale_indexes(regclass,name) stored_from(regclass)
	summarize() table_tree(regclass) unchanged() unfit_column(regclass,name) unindexed(regclass,name) vnode(text)
	vnode_argument(text) vnode_column_used(regclass) vnode_indexes(regclass) note_shard_columns()
	cache_valid_from() incarnation_id() plan_by_index()
	defer_guard(regclass) guard_now() put_guard(regclass,text[],boolean) row_guard(regclass) served_since(bigint)
	serves_all() serves_epoch(bigint) serves_key(int,bytea) serves_keys(int[],bytea[]) undeferred()
	has_report(regclass,text) has_snapshot() hold_view() holds_view() prepare_commit(text[],text[],text[],boolean,text)
	may_have_altered() only_altered(text,name,name) find_sound(oid[]) find_sound_once(oid[]) sound_tables()
	defer_reports(text) row_keys(oid,text,record,record,text[]) send_report(text,text)
	generate() regenerated() trigger_columns(regprocedure)
	remember_keys(text[],int[],int[],text[]) report() report_table(regclass,text,text[]) report_tree(oid)
	reports(oid,name) superseded(xid) unreported(text,name,name,boolean)
	at_rest() begin_load(regclass) check_load() fence_load() decide(bigint,text) describe_branch(name,boolean)
	guard_passes() kept_since(bigint) same_key(anyelement,boolean) serves_share(varbit,bytea[],bytea[],boolean)
	serves_digest(bytea) function_stamp() gate(text[],text[],text[],text,int,boolean)
	admit_unguarded(int,bytea,boolean) calls_foreign_code(regclass) fires_foreign_triggers(regclass,int,name[],boolean)
	has_key_column(regclass,jsonb) is_plain(regclass,jsonb) is_plain_once(regclass,jsonb) stop(boolean)
	can_skip_report(oid,name) end_tokens(text) lacks_token_trigger(regclass) lacks_token_trigger_once(regclass)
	end_token(text) report_change() report_changes(regclass,text) report_definitions() stop_reporting(regclass,bigint)
	token_of(oid) keeps_definitions() keeps_relations() result_catalogs() lacks_replica_trigger(oid)
	count_row(text) drop_values_trigger(regclass,name,bigint) key_table(regclass,text,text[],bigint) report_values()
	stays_at(bigint) value_tokens(oid,record,record,text[],text[])
	failover_state() sequences_raised() overdue() describe_table(text,text[])
	sight(text,text,text,text,text,text,boolean)
	await_prepared(int) close_barrier(int,int) open_barrier() pass_barrier(int) release_barrier()
	await_branches(int,bigint) await_prepared(int,bigint) gathered(text,anyarray) quiet_stamp()
	catalog_changes(boolean) definition_stamps() grown(jsonb,jsonb) judge_definitions(oid[]) judge_sequences()
	judge_use(oid[],boolean) mark(oid[],boolean) refuse_use(regclass,boolean) resume_definition() row_changes()
	sequence_state(text) shared_tables() table_use(oid[]) judge_locks(boolean,boolean) mark_locks() shared_locks()
	new_table_locks() require_locks(text[])
	currval(regclass,oid[],bigint[],boolean) last_values(oid[]) lastval(oid,bigint)
	unless_new_trigger(bigint,oid[],text[]) currval(regclass,oid[],bigint[],boolean,int[],oid[],text[])
	has_stray_row(bytea,bytea) owns_key(text) shard_keys() shared_definitions() unguard(regclass)
	as_owners(regclass) await_committers(text) batch_sql(regclass,jsonb) column_sequence(regclass,name)
	conflicts_sql(regclass,text,text,text) describe_index(regclass,regclass) end_trial(bigint)
	give_id(regclass,name,bigint,bigint) highest_id(regclass,name,boolean) holders(regclass,regclass,jsonb,record)
	id_bound(oid,bigint) note_draw(oid,bigint) recall_rows(jsonb) was_given(bytea,bytea,bigint,boolean)
	assigned(anyelement,anycompatible) hold_key_stamps(bytea[],bigint) key_stamps(bytea[]) pack_row(record)
	remove_rows(regclass,oid[],tid[]) staying_key(anyelement,anycompatible) unpack_row(anyelement,bytea)
	unchanged(boolean) why_not_moved(regclass,oid[],tid[])
	refuse_size(text,boolean) whole_database(name,boolean) whole_database(oid,boolean) whole_relation(regclass,boolean)
	check_key_kept(regclass,text,text[],regclass,tid) keeps_key(regclass,text[],text[])
	in_share(text,record) is_own(xid) lacks_unique_trigger(regclass,jsonb) list_indexes(jsonb)
	locate_rows(jsonb,record) may_see_key(bytea) note_unique() owns_all() pop_rows(text) portable_text(anyelement)
	probe_batch(jsonb,jsonb,record) proposed_rows(regclass,text,text[],text[]) push_rows(text,text)
	put_unique_trigger(regclass) root_name(regclass) row_texts_sql(name[]) runs_before(regclass,int,boolean)
	scan_rows(jsonb,record) shard_by(regclass) take_rows(jsonb,record) try_rows(regclass,jsonb,tid[])
	unique_call(bytea,bytea,bytea) unique_indexes(regclass,jsonb) unique_needs(jsonb) unique_obstacle(regclass,boolean)
	unique_test(regclass,text,boolean) watch_unique(bytea) unique_indexes(regclass,jsonb,text)
	find_relation(text) may_get_value(regclass,regclass,name[],jsonb) may_probe(regclass,boolean,jsonb)
	ownership_fix(regrole) probe_partitions(regclass,jsonb,jsonb,record) refuse_unnoted(regclass,regclass,jsonb)
	refuse_unprobed(text,text,text) shard_fix(regclass)
	confirm_share(bytea,jsonb) find_unique_facts(regclass) find_unique_facts_once(oid) index_names(jsonb)
	owners_path(regclass) passes_prepared_trial(jsonb) prepare_trial(oid,jsonb) probe_usual(jsonb) share_of(bytea,jsonb)
	take_usual(bytea,jsonb) trial_sql(regclass,jsonb,boolean) unique_facts(oid) unique_facts_code(oid[])
	usual_facts(regclass,jsonb) comparison_sql(regclass,jsonb) id_columns(regclass,name[]) quoted_name(regclass)
	apply_references() attach_reference(regclass,boolean) await_references(pg_snapshot) begin_definition()
	change_kind(text,text) change_statement(regclass,int) check_noted(text[],text[]) check_reference(regclass)
	count_reference_row() detach_reference(regclass) end_definition() forget_references() guard_reference()
	has_lock(oid,text[]) hold_references(text) lock_references() mute_copies() mute_reference(regclass)
	net_references() note_reference_row(oid,text) reference_columns(regclass) reference_contents() reference_kind(oid)
	reference_rows(anyelement,oid,int) refuse_copy(text,text) resend_reference(bytea) row_text(record)
	stage_references(bytea) staged_rows(oid,int) staged_statement() take_references(bytea[],bytea[])
	unmute_reference(regclass) write_references() await_copies() change_copies(text) try_references(text)
	await_rest_holders() begin_rest() end_rest() hold_rest(text) name_rest(text) rest_holder() rest_index() rest_name()
	rest_indexes() check_name(regclass)
	guards_at_commit(regclass) guards_at_once() prepare_rest() renew_guard(regclass) exact_collation(text)
	load_ended() judge_null_key(regclass,text)`)

// IsOwnFunction reports whether one of OwnFunctions has this name.
func IsOwnFunction(name string) bool {
	prefix := name + "("
	return slices.ContainsFunc(OwnFunctions, func(signature string) bool { return strings.HasPrefix(signature, prefix) })
}

// IsOwnRelation reports whether ringside has a table or a view of this name.
func IsOwnRelation(name string) bool {
	_, list, _ := strings.Cut(shard.OwnRelationsSQL, "{")
	list, _, _ = strings.Cut(list, "}")
	return slices.Contains(strings.Split(list, ","), name)
}

// PublishedSQL is the condition that ringside's publication exists.
const PublishedSQL = `exists (select from pg_catalog.pg_publication where pubname = 'ringside')`

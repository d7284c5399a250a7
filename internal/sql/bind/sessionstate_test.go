package bind

import "testing"

// State that is missed reaches another client. Needless state costs the shard a query after each statement.
func TestTheStateThatCodeLeavesInItsSession(t *testing.T) {
	for code, want := range map[string]State{
		`perform pg_catalog.PG_ADVISORY_LOCK(1)`:                     LastingState,
		`if pg_advisory_unlock_shared(1, 2) then return new; end if`: LastingState,
		`execute 'select pg_try_advisory_lock($1)' using k`:          LastingState,
		`begin prepare q as select 1; end`:                           LastingState,
		`execute 'deallocate q'`:                                     LastingState,
		`create local temporary table t ()`:                          CommittedState,
		`create or replace temp view v as select 1`:                  CommittedState,
		`create table pg_temp.t ()`:                                  CommittedState,
		`execute 'declare c cursor with hold for select 1'`:          CommittedState,
		`if x then listen news; end if`:                              CommittedState,
		`select query_to_xml(q, true, true, '')`:                     UnknownState,

		`perform pg_advisory_xact_lock(1)`:                            0,
		`update weather w set temp = 1, hold = 2, listen = 3`:         0,
		`set local search_path = public, pg_temp`:                     0,
		`raise notice 'call pg_advisory_lock(1) first' -- listen now`: 0,
		`new.updated_at := now(); return new`:                         0,
	} {
		if got := readSettings(code, nil, false).lasting.State; got != want {
			t.Errorf("%s: %03b, want %03b", code, got, want)
		}
	}
}

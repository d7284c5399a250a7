-- admit(vnode, key) is the fence for writers that have not passed it: psql, other programs. It returns the part that
-- the change is to be noted for, or null; or, when key is null and the vnode's state does not decide, -1: it must be
-- called again, with the shard key. As in ringside.fence the locks come first. Under READ COMMITTED the statement after
-- them has a younger snapshot. Under REPEATABLE READ and above it has not: there FOR SHARE fails if the row was changed
-- since, and the vnode's present owner is looked up past the snapshot. A transaction that adds or takes away a key's
-- row changes its vnode's too.
--
-- The rows are locked in the mover's order, the part's first. The other order would deadlock:
--   1. the mover locks the part, to end it
--   2. the writer locks its vnode, and waits for the part
--   3. the mover waits for the vnode
-- A writer of several vnodes can still deadlock with a part that begins; it then gets 40001, as it would have anyway.
drop function if exists ringside.admit(int); -- before version 5
create or replace function ringside.admit(vnode int, key text) returns bigint
language plpgsql volatile as $$
declare
	o record;
	k record;
	p record;
	whither text;
	what text := 'vnode ' || admit.vnode;
	snapshot boolean := pg_catalog.current_setting('transaction_isolation')
		not in ('read committed', 'read uncommitted');
	locked boolean;
	overridden boolean := false;
	more boolean := snapshot; -- than the vnode's state is needed
begin
	locked := pg_catalog.pg_advisory_xact_lock_shared(x'52530001'::int, 0) is not null; -- cheaper than PERFORM
	locked := pg_catalog.pg_advisory_xact_lock_shared(x'52530002'::int, admit.vnode % 64) is not null;
	if not snapshot then
		if exists (select from ringside.plain_vnode x where x.vnode = admit.vnode) then
			return null; -- as nearly always, and cheaper than the join below
		end if;
		select x.state, x.capture, x.move_id, x.moved_to, x.overrides into o
			from ringside.ownership x where x.vnode = admit.vnode;
		more := o.overrides or o.state is distinct from 'owned';
	end if;
	if more then
		begin
			if snapshot then
				select x.state, false as capture, x.move_id, x.moved_to, x.overrides into o
					from ringside.owner x where x.vnode = admit.vnode;
			end if;
			if o.overrides or o.state is distinct from 'owned' then
				if key is null and exists (select from ringside.override x where x.vnode = admit.vnode) then
					return -1;
				end if;
				if snapshot then
					select x.state, false as capture, x.move_id, x.moved_to into k
						from ringside.override x where x.shard_key = key;
				else
					select x.state, x.capture, x.move_id, x.moved_to into k
						from ringside.key_ownership x where x.shard_key = key;
				end if;
				if found then
					o.state := k.state;
					o.capture := k.capture;
					o.move_id := k.move_id;
					o.moved_to := k.moved_to;
					what := 'shard key ' || pg_catalog.left(key, 100);
					overridden := true;
				end if;
			end if;
			if snapshot and o.move_id is not null then
				select x.state, x.capture, x.side, x.peer into strict p
					from ringside.part x where x.id = o.move_id for share;
				o.state := p.state;
				o.capture := p.capture;
				if p.side = 'source' then
					o.moved_to := p.peer;
				end if;
			end if;
			if snapshot then
				perform from ringside.owner x where x.vnode = admit.vnode for share;
				if overridden then
					perform from ringside.override x where x.shard_key = key for share;
				end if;
			end if;
		exception when deadlock_detected then
			raise serialization_failure using message = 'a move of ' || what || ' begins', hint = 'Try again.';
		when serialization_failure then
			if key is null then
				return -1; -- where the key moves to is told with it
			end if;
			whither := ringside.forwarded(admit.vnode, key);
			if whither = '' then
				raise; -- it was moved here, or is not moved after all: a new transaction will see
			end if;
			raise exception 'shard key % moves to shard %, since this transaction has begun',
				pg_catalog.left(key, 100), whither
				using errcode = 'RS002', detail = whither, hint = 'Begin a new transaction.',
					constraint = 'ringside_snapshot';
		end;
	end if;
	if o.state = 'owned' then
		return case when o.capture then o.move_id end;
	end if;
	if o.state is null and not snapshot and not exists (select from ringside.view) then
		return null; -- the database is no shard yet: a dump is being restored, and ringside's own rows come later
	end if;
	perform ringside.refuse(what, o.state, o.moved_to);
	return null;
end $$;

package rows

import (
	"errors"
	"fmt"
	"testing"

	"ringside/shard"
	"ringside/shard/origin"
)

// batchSQL gives the cached rows a version, and makes a batch of that by rows that it adds and deletes.
func batchSQL(version int) string {
	return fmt.Sprintf(`update users set version = %d; insert into users select generate_series(1000, 1000 + %d);
delete from users where id >= 1000`, version, origin.OutboxLimit)
}

// Guards P3: a batch is poisoned like any write, and its transaction may idle for longer, but not beyond its poison.
func TestABatchIsPoisoned(t *testing.T) {
	t.Parallel()
	c, client, reader, keys := newSQLCluster(t, false)
	epoch := c.Now.Epoch
	const limit = "select setting from pg_settings where name = 'idle_in_transaction_session_timeout'"
	var limits []string
	client.onCommit = func(commit func() error) error {
		limits = append(limits, string(client.must(limit)[0]))
		c.wantPoison(reader, keys)
		return commit()
	}
	client.write("update users set version = 1", false)
	c.wantCached(reader, keys, 1)
	client.write(batchSQL(2), false)
	c.wantCached(reader, keys, 2)
	extra := batchTime(len(keys) + origin.OutboxLimit + 1).Milliseconds()
	if got := string(client.must(fmt.Sprintf("select %s - %s", limits[1], limits[0]))[0]); got != fmt.Sprint(extra) {
		t.Errorf("the batch may idle for %s ms more, want %d", got, extra)
	}

	client.onCommit = func(commit func() error) error { return errors.Join(commit(), shard.ErrOutcomeUnknown) }
	client.must("begin;" + batchSQL(3))
	if err := client.commit(false); !errors.Is(err, shard.ErrOutcomeUnknown) {
		t.Fatalf("a lost commit: %v", err)
	}
	c.wantPoison(reader, keys)
	c.wantVersion(reader, keys, 3)
	if c.Now.Epoch != epoch {
		t.Error("the keyspace was flushed")
	}
}

// Guards P3 and P11: a batch commits without a cache server, and leaves neither a stale copy nor rows in the outbox.
func TestABatchWithoutACacheServer(t *testing.T) {
	t.Parallel()
	c, client, reader, keys := newSQLCluster(t, true)
	c.enableOutbox(client.side, 0)
	epoch := c.Now.Epoch
	c.partition(client.side, "c1")
	client.onCommit = func(commit func() error) error { c.partition(client.side, ""); return commit() }
	client.write(batchSQL(1), false)
	c.wantCached(reader, keys, 1)
	if c.Now.Epoch != epoch {
		t.Error("the keyspace was flushed, although the server was back after the commit")
	}

	client.onCommit = nil
	c.partition(client.side, "c1")
	client.write(batchSQL(2), false)
	c.wantVersion(reader, keys, 2)
	c.partition(client.side, "")
	c.wantCached(reader, keys, 2)

	// The server is lost between the poison and the deletion.
	client.onCommit = func(commit func() error) error { c.partition(client.side, "c1"); return commit() }
	client.write(batchSQL(3), false)
	c.wantVersion(reader, keys, 3)
	if got := string(client.must("select count(*) from ringside.outbox")[0]); got != "0" || c.Now.Epoch != epoch+2 {
		t.Errorf("%s rows in the outbox, and %d flushes", got, c.Now.Epoch-epoch)
	}
}

// Guards P3 for a write by key whose trigger changes a batch of rows.
func TestACascadeThatIsABatch(t *testing.T) {
	t.Parallel()
	c, client, reader, keys := newSQLCluster(t, false)
	epoch := c.Now.Epoch
	client.must(fmt.Sprintf(`create function follow() returns trigger language plpgsql as
	$$ begin %s; return null; end $$;
create trigger follow after update on users for each row when (pg_trigger_depth() = 0) execute function follow()`,
		batchSQL(7)))
	if _, err := client.side.increment(t, keys[0]); err != nil {
		t.Fatal(err)
	}
	c.wantVersion(reader, keys, 7)
	if c.Now.Epoch != epoch {
		t.Error("the keyspace was flushed")
	}
}

<?php
// Prints one line for each step. Ids are left out, since the sidecar may skip some.

function connect(array $options = []): PDO
{
    $url = parse_url(getenv('DATABASE_URL'));
    $dsn = "pgsql:host=$url[host];port=$url[port];dbname=" . substr($url['path'], 1);
    return new PDO($dsn, $url['user'], $url['pass'] ?? null, $options);
}

function run(PDO $db, string $sql, array $values = []): PDOStatement
{
    $statement = $db->prepare($sql);
    $statement->execute($values);
    return $statement;
}

// After an error the program goes on, so that one run shows every fault.
function step(string $name, callable $action): void
{
    global $db, $status;
    try {
        $result = json_encode($action());
    } catch (PDOException $error) {
        [$result, $status] = ['FAILED ' . json_encode($error->getMessage()), 1];
        $db->inTransaction() && $db->rollBack();
    }
    echo "$name: $result\n";
}

// Calls $action for enough users to meet rows on both shards.
function each_user(callable $action): array
{
    return array_map(fn ($i) => $action(sprintf('u%02d', $i), $i), range(0, 11));
}

[$db, $status] = [connect(), 0];
if ($argv[1] === 'install') {
    $db->exec('create table users (id serial primary key, email text not null unique, visits int not null default 0);
        create table labels (id serial primary key, name text not null unique, uses int not null default 0);
        create table posts (id serial primary key, user_id int not null references users on delete cascade,
            label_id int references labels, title text not null, body bytea);
        create table events (id serial primary key, what text)');
    exit;
}
$other = connect([PDO::ATTR_EMULATE_PREPARES => true]);
$idOf = fn ($email) => run($db, 'select id from users where email = ?', [$email])->fetchColumn();

step('lastInsertId, while another client inserts', fn () => each_user(function ($name) use ($db, $other) {
    run($db, 'insert into users (email) values (:email)', ['email' => $name]);
    run($other, 'insert into users (email) values (?)', ["other-$name"]);
    $ids = [$db->lastInsertId(), $db->lastInsertId('users_id_seq'), $other->lastInsertId()];
    return array_map(fn ($id) => run($db, 'select email from users where id = ?', [$id])->fetchColumn(), $ids);
}));
step('lastInsertId in a transaction', fn () => each_user(function ($name, $i) use ($db, $idOf) {
    $db->beginTransaction();
    run($db, 'insert into labels (name) values (?)', ["l$i"]);
    $label = $db->lastInsertId();
    $insert = $db->prepare('insert into posts (user_id, label_id, title, body) values (?, ?, ?, ?)');
    foreach ([1, 2, 3] as $n) {
        $insert->bindValue(1, $idOf($name), PDO::PARAM_INT);
        $insert->bindValue(2, $label);
        $insert->bindValue(3, "$name/$n");
        $insert->bindValue(4, "\0\xff$n", PDO::PARAM_LOB);
        $insert->execute();
    }
    $post = $db->lastInsertId();
    run($db, 'insert into events (what) values (?)', [$name]);
    $event = $db->lastInsertId();
    $db->commit();
    [$title, $body] = run($db, 'select title, body from posts where id = ?', [$post])->fetch();
    $what = run($db, 'select what from events where id = ?', [$event])->fetchColumn();
    return [$title, bin2hex(stream_get_contents($body)), $what];
}));
step('a duplicate', fn () => each_user(function ($name) use ($db) {
    try {
        return run($db, 'insert into users (email) values (?)', [$name])->rowCount();
    } catch (PDOException $error) {
        return $error->errorInfo;
    }
}));
step('upsert', fn () => each_user(fn ($name, $i) => run($db, 'insert into users (email, visits) values (?, ?)
    on conflict (email) do update set visits = users.visits + excluded.visits returning email, visits',
    [$i % 3 ? $name : "upsert-$name", $i])->fetch(PDO::FETCH_NUM)));
step('find or create', fn () => each_user(fn ($name, $i) => run($db, 'insert into users (email)
    select :email where not exists (select from users where email = :email)',
    ['email' => $i % 3 ? "new-$name" : $name])->rowCount()));
step('find or create in one statement', fn () => each_user(fn ($name, $i) => run($db, 'with created as (
        insert into users (email) values (:email) on conflict do nothing returning email, visits)
    select email, visits, true from created union all select email, visits, false from users where email = :email',
    ['email' => $i % 2 ? $name : "with-$name"])->fetchAll(PDO::FETCH_NUM)));

step('a child by a subquery', fn () => each_user(fn ($name) => run($db, 'insert into posts (user_id, label_id, title)
    values ((select id from users where email = ?), (select id from labels where name = ?), ?)',
    [$name, 'l0', "$name/4"])->rowCount()));
step('give a post to another user', fn () => each_user(fn ($name, $i) => run($db,
    'update posts set user_id = ? where title = ?', [$idOf(sprintf('u%02d', ($i + 1) % 12)), "$name/2"])->rowCount()));
step('a counter', fn () => each_user(fn ($_, $i) => run($db, 'update labels
    set uses = (select count(*) from posts where label_id = :id) where id = :id returning uses',
    ['id' => run($db, 'select id from labels where name = ?', ["l$i"])->fetchColumn()])->fetchColumn()));
step('join', fn () => run($db, 'select email, title, name from users join posts on user_id = users.id
    left join labels on labels.id = label_id order by title limit ? offset ?', [10, 5])->fetchAll(PDO::FETCH_NUM));
step('delete in batches', fn () => each_user(fn () => run($db,
    'delete from posts where id in (select id from posts where title like ? limit 5)', ['%/3'])->rowCount()));
step('delete with a cascade', fn () => $db->exec("delete from users where email between 'u08' and 'u11'"));

step('migrate', function () use ($db) {
    $db->beginTransaction();
    $db->exec('alter table users add posts int not null default 0');
    $changed = $db->exec('update users set posts = (select count(*) from posts where user_id = users.id)');
    $db->exec('create unique index on posts (title); alter table posts drop body');
    return [$changed, $db->commit()];
});
step('the new column', fn () =>
    $db->query('select email, posts from users where posts > 0 order by email')->fetchAll(PDO::FETCH_KEY_PAIR));
step('getColumnMeta', function () use ($db) {
    $meta = $db->query('select title from posts')->getColumnMeta(0);
    return [$meta['table'], $meta['name'], $meta['native_type']];
});
step('columns', fn () => $db->query("select table_name, column_name, data_type, column_default
    from information_schema.columns where table_schema = 'public' order by 1, 2")->fetchAll(PDO::FETCH_NUM));
step('indexes', fn () =>
    $db->query("select indexdef from pg_indexes where schemaname = 'public' order by 1")->fetchAll(PDO::FETCH_COLUMN));
exit($status);

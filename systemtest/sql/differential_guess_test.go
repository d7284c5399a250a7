package sql

import (
	"fmt"
	"math/rand/v2"
	"strings"

	"github.com/jackc/pgx/v5/pgtype"
)

// The trials of TestThreeShardsAnswerAsOneServer that ask one shard first, or read a copy of a reference table.

const (
	folderCount, paperCount = 12, 30

	foldersSchema = `
create table folders (id int primary key, tenant int not null, name text unique, mood mood default 'ok');
create table papers (id int8 primary key, tenant int not null, folder int references folders, title text, n int default 0);
create index on papers (folder)`
)

// loadFolders follows loadSamples. The last folders have no papers.
func loadFolders(c *cluster) {
	rows := fmt.Sprintf(`insert into folders select i, i, 'f' || i from generate_series(1, %d) i;
		insert into papers select i, i %% 9 + 1, i %% 9 + 1, 'p' || i %% 4 from generate_series(1, %d) i`,
		folderCount, paperCount)
	endpoint := connect(c, c.endpoint())
	endpoint.exec(foldersSchema)
	c.First().MustRun("table", "shard", "--wait", "--by", "tenant", "folders", "papers")
	endpoint.exec(rows)
	connect(c, singleServer(c, "single")).exec(foldersSchema + ";" + rows)
}

// In these, {folder} and {paper} stand for an id, which may be of no row.
var (
	readsByUniqueKey = []string{
		`select * from folders where id = {folder} limit 1`,
		`select * from folders where id in ({folder}) ORDER BY name limit 1 for update`,
		`select p.*, f.mood from papers p join folders f on f.tenant = p.tenant where p.id = {paper} and p.n < 3`,
		`select f.id, p.id from folders f left join papers p on p.tenant = f.tenant and p.id = {paper}`,
		`select f.id, p.id from folders f full join papers p on p.tenant = f.tenant where p.id = {paper}`,
		`select t.id, count(*) from papers p, tenants t, facts f
			where p.id = {paper} and t.id = p.tenant and f.tenant = t.id group by t.id`,
		`select id, title from papers where folder = {folder} ORDER BY title desc, id limit 2 offset 1`,
		`select id from papers where folder = {folder} and title = 'p1' for share`,
		`select count(*), count(nullif(n, 0)) from papers where folder = {folder}`,
		`select count(*), max(title) from papers where folder = {folder}`,
		`select distinct title from papers where folder = {folder}`,
		`select 1 / (id - 5) from papers where id = {paper}`,
		`select * from regions where id <= {folder}`,
	}
	writesByUniqueKey = []string{
		`update papers set n = (n + 1) % 5 where id = {paper}`,
		`update papers set n = 0, tenant = tenant where id = {paper} and n > 0 returning *`,
		`update papers set n = (n + 1) % 5 where folder = {folder} returning id, n`,
		`update papers p set n = f.id % 3 from folders f where f.id = {folder} and p.tenant = f.tenant`,
		`update folders set name = name, mood = 'sad' where id = {folder} returning mood`,
	}
	deletesByUniqueKey = []string{
		`delete from papers where id = {paper} returning title`,
		`delete from papers where folder = {folder}`,
	}
)

// nextByUniqueKey is next for those statements.
func (d *differential) nextByUniqueKey() trial {
	d.trials++
	random := rand.New(rand.NewPCG(d.seed, d.trials))
	plain := func(sql string) trialStep { return trialStep{sample: sample{sql: sql}} }
	step := func(templates []string, writes bool, maxRows ...uint32) trialStep {
		how := delivery{extended: random.IntN(3) > 0}
		if how.extended {
			how.named = random.IntN(2) == 0
			how.format = pick[int16](random, pgtype.TextFormatCode, pgtype.BinaryFormatCode)
			how.maxRows = pick(random, append(maxRows, 0)...)
		}
		g := &generator{Rand: random, parameters: how.extended}
		s := g.fromTemplate(templates)
		for name, count := range map[string]int{"{folder}": folderCount, "{paper}": paperCount} {
			if before, after, found := strings.Cut(s.sql, name); found { // number may add an argument
				s.sql = before + g.number(1+g.IntN(count+1)) + after
			}
		}
		s.arguments, s.writes = g.arguments, writes
		return trialStep{s, how}
	}
	read := func(maxRows ...uint32) trialStep { return step(readsByUniqueKey, false, maxRows...) }
	switch n := random.IntN(10); {
	case n < 2:
		return trial{step(writesByUniqueKey, true)}
	case n < 3:
		return trial{plain("begin"), read(1), step(writesByUniqueKey, true, 1), read(1, 2), plain("commit")}
	case n < 4:
		return trial{plain("begin"), step(deletesByUniqueKey, true), read(1), plain("rollback")}
	}
	return trial{read()}
}

// runByUniqueKeys fails unless many trials are answered by one shard. None of their statements names a shard key.
func (d *differential) runByUniqueKeys(trials int) {
	oneShard, scattered := countRoutes(d.cluster, "shard"), countRoutes(d.cluster, "streamed")
	for range trials {
		d.runInEveryForm(d.nextByUniqueKey())
	}
	oneShard, scattered = countRoutes(d.cluster, "shard")-oneShard, countRoutes(d.cluster, "streamed")-scattered
	d.Logf("%v statements went to one shard, and %v were streamed", oneShard, scattered)
	if oneShard < scattered {
		d.Error("few guesses were right")
	}
	for _, table := range []string{"folders", "papers"} {
		d.run(trial{{sample: sample{sql: "select * from " + table}}})
	}
}

package bench

import (
	"context"
	"fmt"
	"net/url"
	"os/exec"
	"regexp"
	"strconv"
	"strings"
	"time"
)

// Sysbench is a load of sysbench on its table sbtest1, with uniformly distributed keys. It prepares no statements,
// which PgBouncer cannot keep in transaction mode before version 1.21.
type Sysbench struct {
	Script  string // such as oltp_read_only
	Rows    int
	Clients int
}

// Init creates and fills the table.
func (s Sysbench) Init(ctx context.Context, dsn string) error {
	_, err := s.command(ctx, dsn, "prepare")
	return err
}

// Run sends the load for whole seconds, at least one. It returns the number of transactions, and their rate per second.
// sysbench repeats a transaction after a deadlock, a serialization failure or a duplicate key. Other errors fail it.
func (s Sysbench) Run(ctx context.Context, dsn string, seconds float64) (transactions, rate float64, err error) {
	whole := max(1, int(seconds))
	ctx, cancel := context.WithTimeout(ctx, time.Duration(whole)*time.Second+runSlack)
	defer cancel()
	out, err := s.command(ctx, dsn, "--time="+strconv.Itoa(whole), "--threads="+strconv.Itoa(s.Clients), "run")
	if err != nil {
		return 0, 0, err
	}
	return parseSysbench(out)
}

func (s Sysbench) command(ctx context.Context, dsn string, last ...string) (string, error) {
	u, err := url.Parse(dsn)
	if err != nil {
		return "", err
	}
	password, _ := u.User.Password()
	return Output(exec.CommandContext(ctx, "sysbench", append([]string{
		s.Script, "--db-driver=pgsql", "--db-ps-mode=disable", "--rand-type=uniform",
		"--table-size=" + strconv.Itoa(s.Rows), "--pgsql-host=" + u.Hostname(), "--pgsql-port=" + u.Port(),
		"--pgsql-user=" + u.User.Username(), "--pgsql-password=" + password,
		"--pgsql-db=" + strings.TrimPrefix(u.Path, "/"),
	}, last...)...))
}

var sysbenchTransactions = regexp.MustCompile(`transactions: +(\d+) +\(([\d.]+) per sec`)

func parseSysbench(out string) (transactions, rate float64, err error) {
	if m := sysbenchTransactions.FindStringSubmatch(out); m != nil {
		_, err = fmt.Sscan(m[1]+" "+m[2], &transactions, &rate)
	}
	if err != nil || transactions <= 0 || rate <= 0 {
		return 0, 0, fmt.Errorf("sysbench printed no transactions or no rate: %.1000q", out)
	}
	return transactions, rate, nil
}

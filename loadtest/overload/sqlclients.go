package main

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
	"strconv"
	"sync"
	"time"

	"github.com/jackc/pgx/v5/pgconn"

	"ringside/internal/wait"
)

const codeTooManyConnections = "53300"

// sqlPool is the SQL clients of one address.
type sqlPool struct {
	all  []*pgconn.PgConn
	idle chan *pgconn.PgConn

	mu     sync.Mutex
	events events
	said   string // the first error that is not about overload
}

func connectSQL(ctx context.Context, dsn string, clients int) (*sqlPool, error) {
	p := &sqlPool{idle: make(chan *pgconn.PgConn, clients)}
	for range clients {
		conn, err := pgconn.Connect(ctx, dsn)
		if err != nil {
			p.close(ctx)
			return nil, err
		}
		p.all = append(p.all, conn)
		p.idle <- conn
	}
	return p, nil
}

func (p *sqlPool) close(ctx context.Context) {
	for _, conn := range p.all {
		_ = conn.Close(ctx) // it has only read
	}
}

// runStatement reads one row, which takes sqlStatementTime.
func runStatement(ctx context.Context, conn *pgconn.PgConn, id int) error {
	sql := fmt.Sprintf("select pg_sleep(%g), name from users where id = $1", sqlStatementTime.Seconds())
	result := conn.ExecParams(ctx, sql, [][]byte{[]byte(strconv.Itoa(id))}, nil, nil, nil).Read()
	if result.Err == nil && len(result.Rows) != 1 {
		return fmt.Errorf("%d rows have the id %d", len(result.Rows), id)
	}
	return result.Err
}

// ask runs a statement on an idle client, and notes how it has ended. Its times are since begun.
func (p *sqlPool) ask(ctx context.Context, id int, begun time.Time) {
	e, err := event{due: time.Since(begun)}, errors.New("no client is idle")
	select {
	case conn := <-p.idle:
		err = runStatement(ctx, conn, id)
		p.idle <- conn
	default:
	}
	e.ended = time.Since(begun)
	p.mu.Lock()
	defer p.mu.Unlock()
	if pg, ok := errors.AsType[*pgconn.PgError](err); ok && pg.Code == codeTooManyConnections {
		e.outcome = shed
	} else if err != nil {
		if e.outcome = refused; p.said == "" {
			p.said = err.Error()
		}
	}
	p.events = append(p.events, e)
}

// offerSQL asks the pools in turn for so many statements a second, whether they are served or not, and returns when all
// have ended.
func offerSQL(ctx context.Context, pools []*sqlPool, ids []int, rate float64, d time.Duration) error {
	var asking sync.WaitGroup
	defer asking.Wait()
	begun := time.Now()
	for i := range int(rate * d.Seconds()) {
		due := time.Duration(float64(i) / rate * float64(time.Second))
		if err := wait.Sleep(ctx, due-time.Since(begun)); err != nil {
			return err
		}
		asking.Go(func() { pools[i%len(pools)].ask(ctx, ids[rand.N(len(ids))], begun) })
	}
	return nil
}

// ended returns the events that have ended between two moments.
func (list events) ended(from, to time.Duration) events {
	return slices.DeleteFunc(slices.Clone(list), func(e event) bool { return e.ended < from || e.ended >= to })
}

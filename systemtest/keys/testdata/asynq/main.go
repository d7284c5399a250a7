// Command worker queues tasks with asynq and runs them. The type worker in queue_test.go describes its arguments, input
// and output. It is a module of its own so that asynq is no dependency of ringside.
package main

import (
	"bufio"
	"context"
	"errors"
	"fmt"
	"log"
	"math"
	"os"
	"strconv"
	"sync"
	"sync/atomic"
	"time"

	"github.com/hibiken/asynq"
)

func main() {
	tasks, err := strconv.Atoi(os.Args[2])
	if err == nil {
		// After its default of 3 s, which a busy machine can exceed, the client sends a script again that has run.
		err = run(asynq.RedisClientOpt{Addr: os.Args[1], ReadTimeout: time.Minute}, tasks)
	}
	if err != nil {
		log.Fatal(err)
	}
}

func run(redis asynq.RedisClientOpt, tasks int) error {
	if err := enqueue(redis, tasks); err != nil {
		return err
	}
	fmt.Println("queued")
	if err := work(redis); err != nil {
		return err
	}
	inspector := asynq.NewInspector(redis)
	defer inspector.Close()
	queue, err := inspector.GetQueueInfo("default")
	if err != nil {
		return err
	}
	if queue.Size != queue.Completed || queue.FailedTotal > 0 {
		fmt.Printf("unfinished %+v\n", queue)
	}
	fmt.Println("completed", queue.Completed)
	return nil
}

func enqueue(redis asynq.RedisClientOpt, tasks int) error {
	client := asynq.NewClient(redis)
	defer client.Close()
	// asynq has no bulk call, and one round trip after the other takes long on a busy machine.
	errs := make([]error, 16)
	var senders sync.WaitGroup
	for i := range errs {
		senders.Go(func() {
			for n := i; n < tasks && errs[i] == nil; n += len(errs) {
				task := asynq.NewTask("job", fmt.Append(nil, "data-", n))
				_, errs[i] = client.Enqueue(task, asynq.TaskID(fmt.Sprint("job-", n)), asynq.Retention(time.Hour))
			}
		})
	}
	senders.Wait()
	return errors.Join(errs...)
}

// work runs as many tasks as the input allows, until it ends.
func work(redis asynq.RedisClientOpt) error {
	var allowed, begun atomic.Int64
	server := asynq.NewServer(redis, asynq.Config{Concurrency: 4, LogLevel: asynq.WarnLevel})
	err := server.Start(asynq.HandlerFunc(func(ctx context.Context, task *asynq.Task) error {
		// The pause also bounds the rate, so that the test can count on tasks being left.
		for turn, may := begun.Add(1), false; !may; may = turn <= allowed.Load() {
			time.Sleep(3 * time.Millisecond)
		}
		id, _ := asynq.GetTaskID(ctx)
		fmt.Println("ran", id, string(task.Payload()))
		return nil
	}))
	if err != nil {
		return err
	}
	defer server.Shutdown()
	defer allowed.Store(math.MaxInt64)
	for lines := bufio.NewScanner(os.Stdin); lines.Scan(); {
		n, err := strconv.ParseInt(lines.Text(), 10, 64)
		if err != nil {
			return err
		}
		allowed.Store(n)
	}
	return nil
}

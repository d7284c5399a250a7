// Package apps runs unmodified Redis libraries against the real program.
//
// It holds tests only.
//
//	quickstart_test.go  BullMQ, Sidekiq, Celery, Socket.IO and rueidis do through ringside what they do on one Redis
//	jobs_test.go        Sidekiq and BullMQ run each job once while their database moves and sidecars restart
//	bullmq_test.go      BullMQ through restarts of Redis, with and without sidecars
//	stop_test.go        a sidecar that stops passes on every element that a blocking command has popped
//	cache_test.go       the batches of cache-manager and Keyv, and ioredis while a server is frozen
//
// `make soak` runs them all. The applications are in testdata. npm and the go command fetch the libraries of Node.js
// and Go in the locked versions; `scripts/setup queues` installs those of Ruby and Python.
package apps

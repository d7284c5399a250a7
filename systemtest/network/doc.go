// Package network shows that the real program keeps its promises on a network that drops packets silently.
//
// It holds tests only, all of `make soak`. They need Linux and root; elsewhere the run's summary names them as not run.
// Each server and each sidecar has a host of its own, which is a network namespace. The fixtures are:
//
//	network_test.go     hosts on a bridge
//	firewall_test.go    cuts, loss, and a firewall that forgets
//	nameserver_test.go  the name servers, which can be slow or forget a name
//	cluster_test.go     stock servers, and the file that `ringside init` writes for them
//	pod_test.go         a sidecar, and its clients on the same host
//	workload_test.go    clients that check every reply
//
// The bridge has a namespace too. No link or route leads out, and the machine's own network is never changed.
package network

package network

import (
	"fmt"
	"slices"
	"strings"
)

// Every fault drops packets where they arrive, because the kernel would tell a sender of a packet that its own firewall
// drops. Only TCP and UDP are dropped: without neighbour discovery a sender would learn that there is no route.

// others returns all hosts but the given ones and the name servers.
func (n *network) others(hosts ...*host) []*host {
	return slices.DeleteFunc(slices.Clone(n.hosts), func(h *host) bool {
		return slices.Contains(hosts, h) || slices.Contains(n.nameServers, h)
	})
}

// cutOneWay drops what the hosts from send to the hosts to.
func (n *network) cutOneWay(from, to []*host) (heal func()) { return n.filter(from, to, "drop") }

// cut drops all between two groups of hosts.
func (n *network) cut(a, b []*host) (heal func()) { return n.filterBothWays(a, b, "drop") }

// isolate cuts a group of hosts off from the others. The group still reaches the name servers.
func (n *network) isolate(hosts ...*host) (heal func()) { return n.cut(hosts, n.others(hosts...)) }

// lose drops a share of all packets between hosts, those of the name servers too.
func (n *network) lose(percent int) (heal func()) {
	return n.filter(n.hosts, n.hosts, fmt.Sprintf("numgen random mod 100 < %d drop", percent))
}

// forgetConnections acts as a firewall between two groups that has lost its state: it drops the packets of every TCP
// connection whose handshake it has not seen. It works once for each pair of hosts.
func (n *network) forgetConnections(a, b []*host) {
	n.filterBothWays(a, b, "tcp flags & syn == syn ct mark set 1", "ct mark 1 accept", "meta l4proto tcp drop")
}

func (n *network) filterBothWays(a, b []*host, rules ...string) (remove func()) {
	removeForth := n.filter(a, b, rules...)
	removeBack := n.filter(b, a, rules...)
	return func() {
		removeForth()
		removeBack()
	}
}

// filter applies rules of nftables to the packets that the hosts to receive from the hosts from.
func (n *network) filter(from, to []*host, rules ...string) (remove func()) {
	n.t.Helper()
	n.tables++
	family := "ip"
	if n.subnet.Addr().Is6() {
		family = "ip6"
	}
	var senders []string
	for _, h := range from {
		senders = append(senders, h.addr.String())
	}
	table := fmt.Sprintf("table %s fault%d", family, n.tables)
	script := fmt.Sprintf(`%s {
		chain input {
			type filter hook input priority 0
			meta l4proto != { tcp, udp } accept
			%s saddr != { %s } accept
			%s
		}
	}`, table, family, strings.Join(senders, ", "), strings.Join(rules, "\n"))
	for _, h := range to {
		h.nft(script)
	}
	return func() {
		for _, h := range to {
			h.nft("delete " + table)
		}
	}
}

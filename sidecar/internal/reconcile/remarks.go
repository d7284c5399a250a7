package reconcile

import (
	"slices"
	"strconv"
	"strings"
)

// Remarks travel among a sidecar's votes. Each is a server's name, a space and some words. No server has such a name,
// so builds that know no remarks ignore them.

// ownFaultRemark says that the sidecar's vote against a server rests on a fault of its own; see isOwnFault.
func ownFaultRemark(server string) string { return server + " unasked" }

// alertRemark asks all sidecars to probe a server in full; see Alerts.
func alertRemark(server string) string { return server + " alert" }

// ownAlerts returns this sidecar's alerts. A vote has the same effect, and the room for both is limited.
func ownAlerts(statuses map[string]Status, votes []string) []string {
	var alerts []string
	for name, s := range statuses {
		if s.alert && !slices.Contains(votes, name) {
			alerts = append(alerts, alertRemark(name))
		}
	}
	return alerts
}

const deposedWord = " deposed "

// deposedRemark says that Sentinels have replaced the primary that a server had in a generation; see Depositions.
func deposedRemark(server string, gen uint64) string {
	return server + deposedWord + strconv.FormatUint(gen, 10)
}

func isDeposedRemark(vote string) bool { return strings.Contains(vote, deposedWord) }

// ownRemarks returns the remarks that go with this sidecar's votes.
func ownRemarks(statuses map[string]Status) []string {
	var remarks []string
	for name, s := range statuses {
		if s.against && s.ownFault {
			remarks = append(remarks, ownFaultRemark(name))
		}
		if s.deposedGen > 0 {
			remarks = append(remarks, deposedRemark(name, s.deposedGen))
		}
	}
	return remarks
}

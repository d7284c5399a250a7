package sql

// plainShare counts the writing commits of a cluster's sidecars, and the plain ones among them.
type plainShare struct {
	*cluster
	plain, writing float64
}

// watchPlainShare counts from now on. No sidecar may restart before report.
func watchPlainShare(c *cluster) plainShare {
	s := plainShare{cluster: c}
	for _, sidecar := range c.Sidecars {
		s.plain += sidecar.Metric("ringside_sql_plain_commits_total")
		s.writing += sidecar.Metric("ringside_sql_writing_commits_total")
	}
	return s
}

// report logs the share.
func (s plainShare) report() (plain, writing float64) {
	s.Helper()
	now := watchPlainShare(s.cluster)
	plain, writing = now.plain-s.plain, now.writing-s.writing
	s.Logf("%.0f of %.0f writing commits were plain", plain, writing)
	return plain, writing
}

// wantBothWays is report for a test with hundreds of writes, which must not all have gone one way.
func (s plainShare) wantBothWays() {
	s.Helper()
	if plain, writing := s.report(); plain == 0 || plain == writing {
		s.Error("want both plain commits and others")
	}
}

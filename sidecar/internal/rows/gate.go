package rows

// GateSQL returns origin.Fleet.GateSQL for the named shard. It never blocks, so an event loop may call it.
func (s *Service) GateSQL(name string) string {
	tables := s.sqlTables()
	return tables.gate[name == tables.topology.Home()]
}

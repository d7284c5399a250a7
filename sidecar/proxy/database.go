package proxy

// databaseCommands is the part of commandTable for commands that name a database.
func databaseCommands() map[string]command {
	return map[string]command{
		"select": local(selectDB),
		"move":   {run: (*worker).refuse, whyNot: whyOneDatabase, check: notOffered},
		"swapdb": refused(whyOneDatabase),
	}
}

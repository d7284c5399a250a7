package proxy

import "maps"

// commandTable has one entry for each command that the proxy treats specially, under its name in package resp. The
// type command explains the fields.
//
// A command without an entry goes to the server that owns its keys, and is refused if it has no keys or if a key is a
// row. A subcommand without an entry takes that of its container. RING is not a Redis command: see worker.notRedis.
// The commands that only the cache servers know get their entries from learnedEntry.
func commandTable() map[string]command {
	table := generalCommands()
	for _, part := range []map[string]command{databaseCommands(), pubsubCommands(), trackingCommands(), infoCommands()} {
		maps.Copy(table, part)
	}
	return table
}

// generalCommands is the part of commandTable that belongs to no feature with a file of its own.
func generalCommands() map[string]command {
	flushed := func(w *worker, cl *client) ([]*upstream, error) { return w.wholes.flushAllUpstreams(cl) }
	flushAll := whenOpen(flushed, ofSweeper((*sweeper).flushAll))
	scan, watch := onOwners(ofSweeper((*sweeper).scan)), ofMulti((*transactor).watchKeys)
	scriptLoad := inWhole(toServing((*worker).scriptLoad), ofWholes((*wholeDatabases).scriptLoad))
	summed := &splitRule{joinSum, onlyKeys}
	return map[string]command{
		// Commands on one key that also apply to a row.
		"get":     {row: reading(readGet), near: true},
		"strlen":  {row: reading(readStrlen)},
		"type":    {row: reading(readType)},
		"ttl":     {row: reading(readTTL)},
		"pttl":    {row: reading(readPTTL)},
		"hgetall": {row: reading(readHGetAll)},
		"hkeys":   {row: reading(readHKeys)},
		"hvals":   {row: reading(readHVals)},
		"hlen":    {row: reading(readHLen)},
		"hget":    {row: reading(readHGet)},
		"hmget":   {row: reading(readHMGet)},
		"hexists": {row: reading(readHExists)},
		"set":     {row: (*worker).setRow},
		"hset":    {row: (*worker).hsetRow},
		"hmset":   {row: (*worker).hmsetRow},
		"hincrby": {row: (*worker).incrementRow},

		// Commands that are split by server. All but MSET take rows among their keys. MSETEX is learned.
		"mget":   {run: (*worker).mget, split: &splitRule{joinValues, onlyKeys}},
		"mset":   {run: (*worker).mset, split: &splitRule{joinOK, pairs}},
		"del":    {run: (*worker).deleteKeys, split: summed},
		"unlink": {run: (*worker).deleteKeys, split: summed},
		"exists": {run: (*worker).findKeys, split: summed, row: reading(readExists)},
		"touch":  {run: (*worker).findKeys, split: summed, row: reading(readExists)},

		// Expiry.
		"expire":    {expires: true},
		"pexpire":   {expires: true},
		"expireat":  {expires: true},
		"pexpireat": {expires: true},
		"persist":   {expires: true},
		"getex":     {expires: true},
		"setex":     {expires: true},
		"psetex":    {expires: true},

		// Commands that can reach beyond the keys that they name.
		"sort":    {run: (*worker).together, sorts: true},
		"sort_ro": {run: (*worker).together, sorts: true},
		"migrate": refused(whyRingPlaces),

		// Blocking commands.
		"blpop":      {run: (*worker).block, whole: (*worker).block, timeout: lastArgument},
		"brpop":      {run: (*worker).block, whole: (*worker).block, timeout: lastArgument},
		"brpoplpush": {run: (*worker).block, whole: (*worker).block, timeout: lastArgument},
		"blmove":     {run: (*worker).block, whole: (*worker).block, timeout: lastArgument},
		"bzpopmin":   {run: (*worker).block, whole: (*worker).block, timeout: lastArgument},
		"bzpopmax":   {run: (*worker).block, whole: (*worker).block, timeout: lastArgument},
		"blmpop":     {run: (*worker).block, whole: (*worker).block, timeout: firstArgument},
		"bzmpop":     {run: (*worker).block, whole: (*worker).block, timeout: firstArgument},
		"xread":      {run: (*worker).readStreams, whole: (*worker).readStreams, timeout: blockOption, fromNow: true},
		"xreadgroup": {run: (*worker).readStreams, whole: (*worker).readStreams, timeout: blockOption},

		// Commands about all keys.
		"scan":      {run: scan, whole: ofWholes((*wholeDatabases).scan), allKeys: true, inMulti: multiIfWhole},
		"keys":      {run: onOwners(ofSweeper((*sweeper).keys)), allKeys: true, inMulti: multiIfWhole},
		"dbsize":    {run: onOwners(ofSweeper((*sweeper).dbSize)), allKeys: true, inMulti: multiIfWhole},
		"randomkey": {run: onOwners(ofSweeper((*sweeper).randomKey)), allKeys: true, inMulti: multiIfWhole},
		"flushdb":   {run: onReachable(ofSweeper((*sweeper).flush)), allKeys: true, inMulti: multiIfWhole},
		"flushall":  {run: flushAll, whole: flushAll, allKeys: true, allDatabases: true},

		// Transactions.
		"multi":   {run: ofMulti((*transactor).begin), inMulti: multiImmediate},
		"exec":    {run: ofMulti((*transactor).exec), inMulti: multiImmediate, commits: true},
		"discard": {run: ofMulti((*transactor).discard), inMulti: multiImmediate},
		"watch":   {run: watch, whole: watch, inMulti: multiImmediate},
		"unwatch": local(unwatch),

		// Scripts and functions.
		"eval":             {teach: (*worker).teachEval},
		"eval_ro":          {teach: (*worker).teachEval},
		"evalsha":          {teach: (*worker).teachEvalSHA},
		"evalsha_ro":       {teach: (*worker).teachEvalSHA},
		"fcall":            {teach: (*worker).teachFCall},
		"fcall_ro":         {teach: (*worker).teachFCall},
		"script":           refused(whyScriptDebug),
		"script|load":      {run: scriptLoad, inMulti: multiIfWhole, teach: (*worker).teachLoad},
		"script|exists":    {run: inWhole(toServing((*worker).scriptExists), (*worker).passWhole), inMulti: multiIfWhole, teach: (*worker).teachExists},
		"script|flush":     {run: toReachable((*worker).scriptFlush)},
		"script|kill":      {run: (*worker).killScript},
		"script|help":      {run: onOwners((*worker).anyOne)},
		"function|load":    {run: toServing((*worker).functionLoad)},
		"function|restore": {run: toServing((*worker).functionRestore)},
		"function|delete":  {run: toReachable((*worker).functionDelete)},
		"function|flush":   {run: toReachable((*worker).functionFlush)},
		"function|kill":    {run: (*worker).killScript},
		"function|list":    {run: onOwners((*worker).anyOne)},
		"function|dump":    {run: onOwners((*worker).anyOne)},
		"function|stats":   {run: onOwners((*worker).anyOne)},
		"function|help":    {run: onOwners((*worker).anyOne)},

		// The connection.
		"auth":      {run: (*worker).auth, beforeAuth: true},
		"hello":     {run: (*worker).hello, beforeAuth: true},
		"quit":      {run: (*worker).quit, beforeAuth: true, inMulti: multiImmediate, subscribed: asUsual},
		"reset":     {run: (*worker).reset, beforeAuth: true, inMulti: multiImmediate, subscribed: asUsual},
		"ping":      {run: answer(ping), inMulti: multiLocal, subscribed: ofHub((*hub).pingSubscribed)},
		"echo":      local(echo),
		"readonly":  local(ok),
		"readwrite": local(ok),

		"client":          refused(""),
		"client|id":       local(clientID),
		"client|getname":  local(clientGetName),
		"client|setname":  local(clientSetName),
		"client|info":     local(clientInfo),
		"client|setinfo":  local(clientSetInfo),
		"client|capa":     local(ok), // the one capability, redirect, is of no use to a server that never redirects
		"client|no-evict": local(clientSwitch),
		"client|no-touch": local(clientSwitch),
		"client|list":     {run: ofRoster((*roster).list)},
		"client|kill":     {run: ofRoster((*roster).kill)},
		"client|pause":    {run: ofPause((*pause).clientPause)},
		"client|unpause":  {run: ofPause((*pause).clientUnpause)},
		"client|unblock":  {run: ofRoster((*roster).unblock)},
		"client|reply":    {run: (*worker).clientReply},

		// The sidecar as a server.
		"time":            local(clock),
		"role":            local(role),
		"cluster":         {run: answer(clusterDisabled)},
		"acl":             refused(whyUsersInFile),
		"acl|whoami":      {run: answer(aclWhoAmI)},
		"acl|users":       {run: answer(aclUsers)},
		"memory":          refused(whyOwnMemory),
		"memory|usage":    {run: (*worker).single},
		"slowlog|get":     {run: ofSlowlog((*slowlog).get)},
		"slowlog|len":     {run: ofSlowlog((*slowlog).length)},
		"slowlog|reset":   {run: ofSlowlog((*slowlog).reset)},
		"latency":         refused(whyLatency),
		"latency|latest":  {run: ofSlowlog((*slowlog).latencyLatest)},
		"latency|history": {run: ofSlowlog((*slowlog).latencyHistory)},
		"latency|reset":   {run: ofSlowlog((*slowlog).latencyReset)},
		"latency|doctor":  {run: ofSlowlog((*slowlog).latencyDoctor)},

		"command":                 describing(commandAll),
		"command|count":           describing(commandCount),
		"command|info":            describing(commandInfo),
		"command|list":            orByServer(commandList, filtersModules),
		"command|getkeys":         orByServer(commandGetKeys, callsLearned),
		"command|getkeysandflags": orByServer(commandGetKeysAndFlags, callsLearned),
		"command|docs":            {run: (*worker).plainestServer, describes: true},

		// Commands that any Redis server answers alike.
		"lolwut":       {run: (*worker).anyOne},
		"acl|cat":      {run: (*worker).anyOne},
		"acl|genpass":  {run: (*worker).anyOne},
		"acl|help":     {run: (*worker).anyOne},
		"client|help":  {run: (*worker).anyOne},
		"command|help": {run: (*worker).anyOne},
		"config|help":  {run: (*worker).anyOne},
		"latency|help": {run: (*worker).anyOne},
		"memory|help":  {run: (*worker).anyOne},
		"object|help":  {run: (*worker).anyOne},
		"slowlog|help": {run: (*worker).anyOne},
		"xgroup|help":  {run: (*worker).anyOne},
		"xinfo|help":   {run: (*worker).anyOne},

		// Commands that make no sense in front of many servers.
		"monitor":      refused(whyMonitor),
		"debug":        refused(whyOneServer),
		"pfdebug":      refused(whyOneServer),
		"pfselftest":   refused(whyOneServer),
		"replicaof":    refused(whyNoReplicas),
		"slaveof":      refused(whyNoReplicas),
		"sync":         refused(whyNoReplicas),
		"psync":        refused(whyNoReplicas),
		"replconf":     refused(whyNoReplicas),
		"failover":     refused(whyNoReplicas),
		"shutdown":     refused(whyShared),
		"save":         refused(whyShared),
		"bgsave":       refused(whyShared),
		"bgrewriteaof": refused(whyShared),
		"module":       refused(whyModules),
	}
}

// local is the entry of a command that the proxy answers at once, also as part of a transaction.
func local(reply replier) command { return command{run: answer(reply), inMulti: multiLocal} }

// refused is the entry of a command that is not offered.
func refused(why string) command {
	return command{run: (*worker).refuse, whyNot: why, inMulti: multiRefused}
}

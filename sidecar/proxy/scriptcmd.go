package proxy

import (
	"bytes"
	"maps"
	"slices"

	"ringside/resp"
)

// teachEval sends nothing, since EVAL carries its script. It keeps the script: clients go on with EVALSHA, on any
// server.
func (w *worker) teachEval(_ *upstream, args [][]byte) { w.server.library.remember(args[1]) }

func (w *worker) teachEvalSHA(u *upstream, args [][]byte) { w.teachScript(u, args[1]) }

func (w *worker) teachFCall(u *upstream, _ [][]byte) { w.teachFunctions(u) }

func (w *worker) scriptLoad(cl *client, c *command, cmd resp.Command, servers []*upstream) {
	body := bytes.Clone(cmd.Args[2])
	w.everywhere(cl, c, servers, cmd.Args, func(w *worker, r *request, frames [][]byte) {
		reply := firstError(frames)
		if !resp.IsError(reply) {
			w.server.library.remember(body)
		}
		w.finish(r, reply)
	})
}

// scriptExists is SCRIPT EXISTS sha...: a script is there if all servers have it, or if we would teach it to them.
func (w *worker) scriptExists(cl *client, c *command, cmd resp.Command, servers []*upstream) {
	known := make([]bool, len(cmd.Args)-2)
	for i, sha := range cmd.Args[2:] {
		_, known[i] = w.server.library.script(sha)
	}
	w.everywhere(cl, c, servers, cmd.Args, func(w *worker, r *request, frames [][]byte) {
		if reply := firstError(frames); resp.IsError(reply) {
			w.finish(r, reply)
			return
		}
		there := slices.Repeat([]int64{1}, len(known))
		for _, f := range frames {
			each, ok := resp.ElementsOf(f)
			if !ok || each.Len() != len(known) {
				w.fail(r, errStrangeReply)
				return
			}
			for i := range there {
				element, _ := each.Next()
				if n, _ := resp.IntOf(element); n == 0 && !known[i] {
					there[i] = 0
				}
			}
		}
		reply := resp.AppendArray(nil, len(there))
		for _, n := range there {
			reply = resp.AppendInt(reply, n)
		}
		w.finish(r, reply)
	})
}

// scriptFlush is SCRIPT FLUSH [ASYNC|SYNC]. Ringside's own scripts go with the others; it sends them again when it is told that they are
// missing.
func (w *worker) scriptFlush(cl *client, c *command, cmd resp.Command, servers []*upstream) {
	w.server.library.forgetScripts()
	w.everywhere(cl, c, servers, cmd.Args, func(w *worker, r *request, frames [][]byte) { w.finish(r, firstError(frames)) })
}

// killScript is SCRIPT KILL and FUNCTION KILL. A server that runs a script answers nothing on the connection that it came by, so it is told
// by one made for that.
func (w *worker) killScript(cl *client, c *command, cmd resp.Command) bool {
	t := w.routes.topology
	if t == nil {
		cl.refuse(w, errNoTopology)
		return true
	}
	var servers []*upstream
	for _, i := range w.routes.serving {
		u := w.newUpstream(upstreamKey{name: t.Caches[i].Name, addr: t.Caches[i].Addr, proto: cl.proto})
		u.retired, u.bare = true, true // closes when it has been answered
		servers = append(servers, u)
	}
	if servers == nil {
		cl.refuse(w, errNoCacheServer)
		return true
	}
	w.everywhere(cl, c, servers, cmd.Args, func(w *worker, r *request, frames [][]byte) { w.finish(r, anySuccess(frames)) })
	return true
}

// functionLoad is FUNCTION LOAD [REPLACE] code.
func (w *worker) functionLoad(cl *client, c *command, cmd resp.Command, servers []*upstream) {
	source := string(cmd.Args[len(cmd.Args)-1])
	w.everywhere(cl, c, servers, cmd.Args, func(w *worker, r *request, frames [][]byte) {
		if name, ok := resp.BulkOf(anySuccess(frames)); ok {
			w.server.library.changeFunctions(func(sources map[string]string) { sources[string(name)] = source })
		}
		w.finish(r, firstError(frames))
	})
}

// functionDelete is FUNCTION DELETE name: it succeeds if any server had the library and all could be asked.
func (w *worker) functionDelete(cl *client, c *command, cmd resp.Command, servers []*upstream) {
	name := string(cmd.Args[2])
	w.server.library.changeFunctions(func(sources map[string]string) { delete(sources, name) })
	w.everywhere(cl, c, servers, cmd.Args, func(w *worker, r *request, frames [][]byte) { w.finish(r, anySuccess(frames)) })
}

// functionFlush is FUNCTION FLUSH [ASYNC|SYNC].
func (w *worker) functionFlush(cl *client, c *command, cmd resp.Command, servers []*upstream) {
	w.server.library.changeFunctions(func(sources map[string]string) { clear(sources) })
	w.everywhere(cl, c, servers, cmd.Args, func(w *worker, r *request, frames [][]byte) { w.finish(r, firstError(frames)) })
}

// functionRestore is FUNCTION RESTORE payload [FLUSH|APPEND|REPLACE]. The payload's format is the servers' own, so one of them is asked
// afterwards what was in it.
func (w *worker) functionRestore(cl *client, c *command, cmd resp.Command, servers []*upstream) {
	w.everywhere(cl, c, servers, cmd.Args, func(w *worker, r *request, frames [][]byte) {
		reply := firstError(frames)
		if resp.IsError(reply) {
			w.finish(r, reply)
			return
		}
		e := &everywhere{r: r, done: func(w *worker, r *request, frames [][]byte) {
			sources := sourcesOf(frames[0])
			w.server.library.changeFunctions(func(all map[string]string) {
				clear(all)
				maps.Copy(all, sources)
			})
			w.finish(r, reply)
		}}
		e.send(w, servers[:1], [][]byte{[]byte("FUNCTION"), []byte("LIST"), []byte("WITHCODE")})
	})
}

// sourcesOf returns the libraries in the reply to FUNCTION LIST WITHCODE, by name.
func sourcesOf(frame []byte) map[string]string {
	sources := map[string]string{}
	list, _, err := resp.Decode(frame)
	if err != nil {
		return sources
	}
	for _, entry := range list.Elems {
		var name, source string
		for i := 0; i+1 < len(entry.Elems); i += 2 {
			switch entry.Elems[i].Text {
			case "library_name":
				name = entry.Elems[i+1].Text
			case "library_code":
				source = entry.Elems[i+1].Text
			}
		}
		if name != "" {
			sources[name] = source
		}
	}
	return sources
}

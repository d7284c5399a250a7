package schema

// NoteLogins says that the sidecar's sessions on a shard have other settings from now on, although no poll tells so.
func (w *Watcher) NoteLogins(shard string) {
	s := w.shard(shard)
	s.mu.Lock()
	defer s.mu.Unlock()
	s.polled.Logins++
	w.noteChange()
}

package schema

// Forget frees the snapshot of a shard that has left the cluster, which takes megabytes.
func (w *Watcher) Forget(shard string) {
	w.mu.Lock()
	defer w.mu.Unlock()
	delete(w.byName, shard)
}

// Package finding has the type in which a component reports a fault together with its fix, so that `ringside status`
// can show the two apart while a log line or an error shows them as one text.
package finding

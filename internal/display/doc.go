// Package display formats text for a terminal: aligned tables, and strings from untrusted sources, such as keys and
// the error messages of other machines. The command line, its admin client and ringside top share it.
package display

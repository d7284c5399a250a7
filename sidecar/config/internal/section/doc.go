// Package section has the sections of the configuration that have gained keys since their release, and the types of
// their values. Package config keeps their released names, and decodes and checks them.
//
// A field with the tag top, in place of yaml, is a key at the top level of the file. config.Config itself cannot gain
// an exported field.
package section

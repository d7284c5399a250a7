// Package top is the live terminal view of ringside top.
//
// At each refresh a collector scrapes the metrics and hot keys of one sidecar or of all. A pure function turns two
// consecutive scrapes into a view of rates and quantiles, which is drawn on the terminal, or printed as text or JSON.
package top

// Package sites checks a fleet of single nodes that shovels connect to a cluster, as in docs/guides/remote-sites.md.
package sites

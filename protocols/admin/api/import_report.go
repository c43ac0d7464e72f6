package api

import (
	"errors"
	"fmt"
	"strings"
)

// ImportReport says what an import of definitions writes, or why it is refused.
type ImportReport struct {
	Objects  map[string]int  `json:"objects"` // by section: how many are, or would be, written
	Problems []ImportProblem `json:"problems"`
	Warnings []ImportProblem `json:"warnings,omitempty"` // unknown fields, and where the cluster will differ from the file
	Merge    *Merge          `json:"merge,omitempty"`    // set if a file of several tenants is imported into one
	// Outside repeats the warnings about the shovels and webhooks that an import into one tenant connects to another tenant,
	// broker or address.
	Outside []ImportProblem `json:"outside,omitempty"`
}

// maxListedProblems is how many problems an error message names.
const maxListedProblems = 20

// DescribeProblems returns an error that names the first problems, and counts the others.
func DescribeProblems(problems []ImportProblem) error {
	var lines []string
	for _, problem := range problems[:min(len(problems), maxListedProblems)] {
		lines = append(lines, fmt.Sprintf("%.500s", problem))
	}
	if more := len(problems) - len(lines); more > 0 {
		lines = append(lines, fmt.Sprintf("and %d more", more))
	}
	return errors.New(strings.Join(lines, "; "))
}

// DescribeObject names an object of definitions in a message. vhost is empty if the object belongs to no tenant.
func DescribeObject(kind, vhost, name string) string {
	switch {
	case kind == "quotas": // the name describes the scope
		return "quotas of " + name
	case vhost == "":
		return fmt.Sprintf("%s '%s'", kind, name)
	}
	return fmt.Sprintf("%s '%s' in vhost '%s'", kind, name, vhost)
}

// Merge describes what an import into one tenant does with a file of the whole broker.
type Merge struct {
	Tenants []string `json:"tenants"` // the file's tenants, whose objects all go into the one tenant
	Users   int      `json:"users"`   // the file's users, which are left out
}

// ImportProblem describes a part of a definitions file that cannot be imported or, as a warning, one that needs attention.
type ImportProblem struct {
	Kind   string `json:"kind"` // "queue", "shovel", "policy", ...
	VHost  string `json:"vhost,omitempty"`
	Name   string `json:"name"`
	Reason string `json:"reason"`
}

// String describes the problem in one line.
func (p ImportProblem) String() string {
	return DescribeObject(p.Kind, p.VHost, p.Name) + ": " + p.Reason
}

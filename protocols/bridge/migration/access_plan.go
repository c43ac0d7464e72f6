package migration

import (
	"cmp"
	"errors"
	"fmt"
	"hash/fnv"
	"slices"
	"strings"

	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/kernel/control/users"
)

// tenantAccess is the state of the tenant against which an import of ACLs is planned.
type tenantAccess struct {
	tenant    string
	rules     []users.UserACL
	imported  []uint64 // the sorted hashes of the ACLs that earlier runs have imported
	unrelated []string // the sorted names of the queues and topics outside the migration
	all       bool     // see Request.AllACLs
}

// accessPlan is an import of ACLs. It grants no more than the ACLs do in Kafka, and removes no rule.
type accessPlan struct {
	rules    []users.UserACL // the ACLs of Kafka that the tenant has afterwards
	added    []users.UserACL // the subset of rules that the tenant lacks now
	imported []uint64        // the next tenantAccess.imported
	// omitted has a sentence about each ACL that is left out. obstacles has a sentence about each rule of the tenant
	// that came from Kafka and allows more than Kafka does now.
	omitted, obstacles []string
}

// aclOf returns a rule as the ACL that it would be in Kafka.
func aclOf(rule users.UserACL) ACL {
	return ACL{Principal: userPrefix + rule.User, Host: anyHost, ACL: rule.ACL}
}

// hash identifies an ACL in shovel.Migration.ACLs.
func (acl ACL) hash() uint64 {
	h := fnv.New64a()
	_, _ = h.Write([]byte(acl.String())) // it cannot fail
	return h.Sum64()
}

func (a *tenantAccess) wasImported(acl ACL) bool {
	_, found := slices.BinarySearch(a.imported, acl.hash())
	return found
}

// findUnrelated returns a queue or topic outside the migration that an ACL applies to, or "".
func (a *tenantAccess) findUnrelated(acl ACL) string {
	deletesAny := acl.Resource == kernel.ResourceCluster && !acl.Deny && shareOperation(kernel.OpDelete, acl.Operation)
	matchesAny := acl.Resource == kernel.ResourceTopic && !acl.Prefix && acl.Name == kernel.AnyName
	if (deletesAny || matchesAny) && len(a.unrelated) > 0 {
		return a.unrelated[0]
	}

	i, found := slices.BinarySearch(a.unrelated, acl.Name)
	hasPrefix := acl.Prefix && i < len(a.unrelated) && strings.HasPrefix(a.unrelated[i], acl.Name)
	if acl.Resource == kernel.ResourceTopic && (found || hasPrefix) {
		return a.unrelated[i]
	}
	return ""
}

// checkNew returns the reason why an ACL that the tenant lacks cannot be imported, or nil. Overlaps with denials are
// left to checkOverlap.
func (a *tenantAccess) checkNew(acl ACL) error {
	if _, err := acl.convert(); err != nil || a.all {
		return err
	}
	if a.wasImported(acl) {
		return fmt.Errorf("it was removed here after its import; %s", allHint)
	}
	if name := a.findUnrelated(acl); name != "" {
		return fmt.Errorf("it applies to '%s', which is not being migrated; %s", name, allHint)
	}
	return nil
}

const allHint = "--all-acls imports it"

// plan returns the import of Kafka's ACLs. If a denial is left out, so are the allow rules that overlap it.
func (a *tenantAccess) plan(acls []ACL) *accessPlan {
	present := make(map[ACL]bool, len(a.rules))
	for _, rule := range a.rules {
		present[aclOf(rule)] = true
	}

	var lostDenials []ACL
	for _, acl := range acls {
		if acl.Deny && !present[acl] && a.checkNew(acl) != nil {
			lostDenials = append(lostDenials, acl)
		}
	}

	p := &accessPlan{}
	for _, acl := range acls {
		var err error
		if !present[acl] {
			err = cmp.Or(a.checkNew(acl), checkOverlap(lostDenials, acl))
		}
		if err == nil || a.wasImported(acl) {
			p.imported = append(p.imported, acl.hash())
		}
		if err != nil {
			p.omitted = append(p.omitted, fmt.Sprintf("the ACL %v: %v", acl, err))
			continue
		}

		rule, _ := acl.convert() // cannot fail: the ACL is present, or checkNew has accepted it
		p.rules = append(p.rules, rule)
		if !present[acl] {
			p.added = append(p.added, rule)
		}
	}

	// A denial that an administrator has removed here is no reason to remove other rules.
	a.checkRules(p, acls, slices.DeleteFunc(lostDenials, a.wasImported))
	slices.Sort(p.omitted)
	slices.Sort(p.imported)
	return p
}

// checkOverlap returns an error if an ACL allows what one of the denials denies.
func checkOverlap(denials []ACL, acl ACL) error {
	i := slices.IndexFunc(denials, func(deny ACL) bool { return overlaps(deny, acl) })
	if i < 0 || acl.Deny {
		return nil
	}
	return fmt.Errorf("it overlaps the denial %v, which is not imported", denials[i])
}

// checkRules adds the obstacles to a plan, and keeps track of the imported rules that Kafka no longer has.
func (a *tenantAccess) checkRules(p *accessPlan, acls, lostDenials []ACL) {
	inKafka := make(map[ACL]bool, len(acls))
	for _, acl := range acls {
		inKafka[acl] = true
	}

	for _, rule := range a.rules {
		var err error
		switch acl := aclOf(rule); {
		case inKafka[acl]:
			err = checkOverlap(lostDenials, acl)
		case a.wasImported(acl):
			p.imported = append(p.imported, acl.hash())
			err = errRevoked
		}

		if err != nil && !rule.Deny {
			words := []string{"rule", "remove", "--effect=allow"}
			if rule.Prefix {
				words = append(words, "--prefix")
			}

			remove := kernel.Command(a.tenant, words, rule.User, rule.Operation.String(), rule.Resource.String(), rule.Name)
			p.obstacles = append(p.obstacles,
				fmt.Sprintf("the ACL %v is in force here, but %v; run: %s", aclOf(rule), err, remove))
		}
	}
}

var errRevoked = errors.New("it was deleted in Kafka")

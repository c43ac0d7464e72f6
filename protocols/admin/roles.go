package admin

import (
	"bytes"
	"context"
	"encoding/json"
	"fmt"

	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/kernel/control/users"
)

// roleInfo describes a kernel.Role in requests, listings and definitions.
type roleInfo struct {
	Name        string     `json:"name"`
	Description string     `json:"description"`
	Tags        tagList    `json:"tags"`
	Permissions []ruleInfo `json:"permissions"`
}

type ruleInfo struct {
	VHost     string          `json:"vhost"`
	Configure string          `json:"configure"`
	Write     string          `json:"write"`
	Read      string          `json:"read"`
	Topics    []topicRuleInfo `json:"topics"`
}

// UnmarshalJSON refuses unknown fields, because a misspelled "topics" would allow all routing keys.
func (r *ruleInfo) UnmarshalJSON(text []byte) error {
	type plain ruleInfo
	d := json.NewDecoder(bytes.NewReader(text))
	d.DisallowUnknownFields()
	return d.Decode((*plain)(r))
}

type topicRuleInfo struct {
	Exchange string `json:"exchange"`
	Write    string `json:"write"`
	Read     string `json:"read"`
}

func describeRole(r *kernel.Role) roleInfo {
	info := roleInfo{Name: r.Name, Description: r.Description, Tags: nonNil(r.Tags), Permissions: []ruleInfo{}}
	for _, rule := range r.Rules {
		topics := []topicRuleInfo{}
		for _, t := range rule.Topics {
			topics = append(topics, topicRuleInfo(t))
		}
		info.Permissions = append(info.Permissions, ruleInfo{rule.Tenant, rule.Configure, rule.Write, rule.Read, topics})
	}
	return info
}

// role returns the role that info describes, and the error of users.CheckRole.
func (info *roleInfo) role() (kernel.Role, error) {
	r := kernel.Role{Name: info.Name, Description: info.Description, Tags: info.Tags}
	for _, p := range info.Permissions {
		rule := kernel.Rule{Tenant: p.VHost, Configure: p.Configure, Write: p.Write, Read: p.Read}
		for _, t := range p.Topics {
			rule.Topics = append(rule.Topics, kernel.TopicRule(t))
		}
		r.Rules = append(r.Rules, rule)
	}
	return r, users.CheckRole(&r)
}

func roleFields(r *kernel.Role) fields {
	info := describeRole(r)
	return fields{"name": r.Name, "tags": info.Tags, "permissions": info.Permissions}
}

// listRoles is GET /api/roles.
func listRoles(c *call) error {
	return list(c, c.s.broker.Roles(), func(r *kernel.Role) string { return r.Name }, func(r *kernel.Role) any { return describeRole(r) })
}

// getRole is GET /api/roles/{name}.
func getRole(c *call) error {
	r, err := c.s.broker.Role(c.args[0])
	if err != nil {
		return errNotFound
	}
	return writeObject(c, describeRole(&r))
}

// putRole is PUT /api/roles/{name}.
func putRole(c *call) error {
	var body roleInfo
	if err := c.read(&body); err != nil {
		return err
	}
	body.Name = c.args[0]
	r, err := body.role()
	if err != nil {
		return err
	}
	auditOf(c.r).add(roleFields(&r))
	_, missing := c.s.broker.Role(r.Name)
	if err := c.s.broker.PutRoles(c.r.Context(), []kernel.Role{r}); err != nil {
		return err
	}
	return c.createdOrUpdated(missing != nil)
}

// deleteRole is DELETE /api/roles/{name}.
func deleteRole(c *call) error {
	if _, err := c.s.broker.Role(c.args[0]); err != nil {
		return errNotFound
	}
	if err := c.s.broker.DropRole(c.r.Context(), c.args[0]); err != nil {
		return err
	}
	return c.noContent()
}

// roles writes the sections of roles and of revoked identities.
func (e *exporter) roles() {
	e.array("roles", func(add func(any)) {
		for _, r := range e.c.s.broker.Roles() {
			add(describeRole(&r))
		}
	})
	e.array("revoked_identities", func(add func(any)) {
		for _, r := range e.c.s.broker.RevokedIdentities() {
			add(revocationDefinition{r.User})
		}
	})
}

// revocationDefinition is a revoked identity in definitions.
type revocationDefinition struct {
	Name string `json:"name"`
}

// addRoles plans the roles and revoked identities of a definitions file.
func (p *importPlan) addRoles(d *definitions) {
	for i := range d.Roles {
		r, err := d.Roles[i].role()
		p.check("role", "", r.Name, err)
		if err == nil {
			p.roles = append(p.roles, r)
			p.roleNames[r.Name] = true
		}
	}
	for _, r := range d.Revoked {
		err := users.CheckExternalUser(r.Name)
		p.check("revoked identity", "", r.Name, err)
		if err == nil {
			p.revoked = append(p.revoked, r.Name)
		}
	}
}

// needRoles checks that the roles of a user, which may be nil, will exist.
func (p *importPlan) needRoles(names *[]string) error {
	if names == nil {
		return nil
	}
	for _, name := range *names {
		if _, err := p.s.broker.Role(name); err != nil && !p.roleNames[name] {
			return fmt.Errorf("no role '%s'", name)
		}
	}
	return nil
}

// applyRoles writes the revocations, and then the roles that they restrict.
func (p *importPlan) applyRoles(ctx context.Context, entry *auditEntry) error {
	for _, user := range p.revoked {
		if err := retry(ctx, func() error { return p.s.broker.RevokeIdentity(ctx, user) }); err != nil {
			return err
		}
		entry.write("identity.revoke", fields{"name": user})
		p.progress.step()
	}
	return putAll(ctx, p.roles, p.s.broker.PutRoles, func(r *kernel.Role) {
		entry.write("role.set", roleFields(r))
		p.progress.step()
	})
}

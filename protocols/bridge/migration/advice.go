package migration

import (
	"context"
	"fmt"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/kernel/control/users"
	"github.com/trivium-mq/trivium/kernel/rules/auth"
	"github.com/trivium-mq/trivium/protocols/admin/api"
	"github.com/trivium-mq/trivium/protocols/bridge/shovel"
)

// Defaults holds the settings of this node that Kafka's brokers have too.
type Defaults struct {
	OffsetRetention, TransactionTimeout, TransactionalIDExpiry time.Duration

	MaxBatchBytes    int
	Partitions       int32
	AutoCreateTopics bool
	AnonymousUser    string
}

// anonymousUser is the principal of Kafka's clients without credentials.
const anonymousUser = "ANONYMOUS"

func (v *survey) advise(problem string, commands ...string) {
	v.Advice = append(v.Advice, api.MigrationAdvice{Problem: problem, Commands: commands})
}

// command returns a command line for the tenant. words holds the subcommand and its flags.
func (v *survey) command(words string, arguments ...string) string {
	return kernel.Command(v.spec.Tenant, strings.Fields(words), arguments...)
}

// admit returns the command that gives a user access to the tenant, with one pattern for all permissions.
func (v *survey) admit(user, pattern string) string {
	return v.command("permission set", user, pattern, pattern, pattern)
}

// adviseOnUsers adds advice about the users of Kafka who could not log in after an import. scram holds the names of the
// users with SCRAM credentials. isOpen is set if Kafka has no authorizer.
func (v *survey) adviseOnUsers(acls []ACL, plan *accessPlan, scram []string, isOpen bool) {
	known, usesSCRAM, admitted := slices.Clone(scram), map[string]bool{}, map[string]bool{}
	for _, name := range scram {
		usesSCRAM[name] = true
	}
	for _, acl := range acls {
		if name, isUser := strings.CutPrefix(acl.Principal, userPrefix); isUser && name != kernel.AnyUser {
			known = append(known, name)
		}
	}
	for _, rule := range plan.rules {
		admitted[rule.User] = admitted[rule.User] || !rule.Deny
	}

	switch u, _ := shovel.ParseURI(v.spec.Source.URIs[0]); { // the client of Kafka has parsed it
	case u.User != nil:
		known = append(known, u.User.Username())
	case !u.Query().Has("certfile") && v.s.cfg.Defaults.AnonymousUser == "":
		known = append(known, anonymousUser)
	}

	pattern := "^$" // the ACLs decide
	if isOpen {
		pattern = ".*"
	}
	slices.Sort(known)
	for _, name := range slices.Compact(known) {
		v.adviseOnUser(name, usesSCRAM[name], admitted[name], pattern)
	}

	if tenant := v.spec.Tenant; tenant != kernel.DefaultTenant {
		v.advise(fmt.Sprintf("clients must put '%s:' before their user names to reach this tenant", tenant))
	}
}

// adviseOnUser adds advice if a user could not log in here. admitted is set if an imported ACL gives the user access.
func (v *survey) adviseOnUser(name string, usesSCRAM, admitted bool, pattern string) {
	if err := (&users.UserSpec{Name: name}).Check(); err != nil {
		v.advise(fmt.Sprintf("user '%s' could not log in, and needs another name: %v", name, err))
		return
	}

	var causes, commands []string
	add := func(cause, command string) { causes, commands = append(causes, cause), append(commands, command) }
	directory := v.s.cfg.Users.Directory()
	switch u, exists := directory.User(name); {
	case !exists:
		add("it does not exist here", kernel.Command("", []string{"user", "create"}, name))
	case auth.LoopbackOnly(name):
		add("it may connect only from a node's own machine",
			kernel.Command("", []string{"serve", "--admin-user=" + name, "--admin-password-file=FILE"}))
	case usesSCRAM && len(u.Scram) == 0:
		add("it has no SCRAM credentials here", kernel.Command("", []string{"user", "password"}, name))
	}

	if !admitted && directory.Rights(name, v.spec.Tenant, "") == nil {
		add("it has no access to the tenant", v.admit(name, pattern))
	}
	if name == anonymousUser && v.s.cfg.Defaults.AnonymousUser != name {
		add("clients without credentials do not act as it",
			kernel.Command("", []string{"serve", "--access-anonymous-user=" + name}))
	}
	if len(causes) > 0 {
		v.advise(fmt.Sprintf("user '%s' could not log in: %s", name, strings.Join(causes, ", and ")), commands...)
	}
}

// administrative holds the operations on the cluster that require the administrator tag here.
var administrative = []kernel.Operation{kernel.OpAll, kernel.OpAlter, kernel.OpAlterConfigs, kernel.OpClusterAction}

// adviseOnACLs names the ACLs that have less effect here than in Kafka, or none.
func (v *survey) adviseOnACLs(acls []ACL, plan *accessPlan) {
	imported := make(map[ACL]bool, len(plan.rules))
	for _, rule := range plan.rules {
		imported[aclOf(rule)] = true
	}

	for _, acl := range acls {
		name, isUser := strings.CutPrefix(acl.Principal, userPrefix)
		isEveryone := isUser && name == kernel.AnyUser
		if isEveryone {
			name = "USER"
		}

		switch {
		case acl.Resource.String() == "" || acl.Operation.String() == "": // NotCopied names it
		case !isUser:
			_, role, _ := strings.Cut(acl.Principal, ":")
			v.advise(fmt.Sprintf("the ACL %v has no effect, because its principal is no user; a role can have it", acl),
				v.command("role set", role, "^$", "^$", "^$"), v.ruleCommand(acl, role, " --role"),
				kernel.Command("", []string{"user", "roles"}, "USER", role))
		case acl.Host != anyHost:
			everywhere := ACL{Principal: acl.Principal, Host: anyHost, ACL: acl.ACL}
			if !imported[everywhere] {
				v.advise(fmt.Sprintf("the ACL %v has no effect, because rules apply to all hosts", acl),
					v.ruleCommand(acl, strings.TrimPrefix(acl.Principal, userPrefix), ""))
			}
		case !imported[acl]:
			v.advise(fmt.Sprintf("the ACL %v has no effect, because it is not imported", acl),
				v.ruleCommand(acl, strings.TrimPrefix(acl.Principal, userPrefix), ""))
		case acl.Deny:
		case acl.Resource == kernel.ResourceCluster && slices.Contains(administrative, acl.Operation) &&
			!v.s.cfg.Users.Directory().IsAdministrator(name):
			v.advise(fmt.Sprintf(
				"the ACL %v allows no change of rules, users or brokers; "+
					"that takes the administrator tag, which holds in all tenants", acl),
				kernel.Command("", []string{"user", "tags"}, name, kernel.TagAdministrator))
		case isEveryone:
			v.advise(fmt.Sprintf("the ACL %v has no effect on a user without access to the tenant", acl), v.admit(name, "^$"))
		}
	}
}

// ruleCommand returns the command that gives a user or role an ACL. flags is empty, or begins with a space.
func (v *survey) ruleCommand(acl ACL, name, flags string) string {
	effect := "allow"
	if acl.Deny {
		effect = "deny"
	}
	if acl.Prefix {
		flags += " --prefix"
	}
	return v.command("rule "+effect+flags, name, acl.Operation.String(), acl.Resource.String(), acl.Name)
}

// brokerDefault is a setting of Kafka's brokers with the value that applies here.
type brokerDefault struct {
	name, here string
	// flag is the command-line flag that changes the setting here. Its argument is Kafka's value followed by unit. flag
	// is empty if the setting cannot be changed.
	flag, unit string
}

// list returns the settings that change what clients see.
func (d *Defaults) list() []brokerDefault {
	number := func(n int64) string { return strconv.FormatInt(n, 10) }
	return []brokerDefault{
		{"offsets.retention.minutes", number(int64(d.OffsetRetention / time.Minute)), "kafka-offsets-retention", "m"},
		{"transaction.max.timeout.ms", number(d.TransactionTimeout.Milliseconds()), "kafka-max-transaction-timeout", "ms"},
		{"transactional.id.expiration.ms", number(d.TransactionalIDExpiry.Milliseconds()), "kafka-transactional-id-expiry", "ms"},
		{"message.max.bytes", strconv.Itoa(d.MaxBatchBytes), "kafka-max-batch", ""},
		{"auto.create.topics.enable", strconv.FormatBool(d.AutoCreateTopics), "topics-auto-create", ""},
		{"num.partitions", number(int64(d.Partitions)), "topics-partitions", ""},
		{name: "group.min.session.timeout.ms", here: "6000"},
		{name: "group.max.session.timeout.ms", here: "1800000"},
		{name: "log.cleanup.policy", here: "delete"},
		{name: "log.message.timestamp.type", here: "CreateTime"},
		{name: "log.retention.bytes", here: "-1"},
		{name: "log.retention.hours", here: "168"},
		{name: "log.retention.minutes", here: "10080"},
		{name: "log.retention.ms", here: "604800000"},
	}
}

// adviseOnBrokers names the defaults of Kafka's brokers that differ from ours, and says if they lack topic IDs.
func (v *survey) adviseOnBrokers(ctx context.Context) {
	if slices.ContainsFunc(v.sources(), func(t *SourceTopic) bool { return t.Err == nil && t.ID == kernel.TopicID{} }) {
		v.advise("Kafka has no topic IDs, so the migration may not notice a topic that is deleted and created again; " +
			"do not do that until it has finished")
	}

	ctx, cancel := context.WithTimeout(ctx, requestTimeout)
	defer cancel()

	settings, err := v.kafka.BrokerSettings(ctx)
	if err != nil {
		v.advise(fmt.Sprintf(
			"failed to read the defaults of Kafka's brokers, "+
				"which takes DescribeConfigs on the cluster, so they are not compared: %v", err))
	}
	for _, d := range v.s.cfg.Defaults.list() {
		value, known := settings[d.name]
		problem := fmt.Sprintf("%s is %s in Kafka, and %s here", d.name, value, d.here)
		switch {
		case !known || value == d.here:
		case d.flag != "":
			v.advise(problem+"; change it on every node",
				kernel.Command("", []string{"serve", "--" + d.flag + "=" + value + d.unit}))
		case strings.HasPrefix(d.name, "log."):
			v.advise(problem + "; the copies keep Kafka's value, but a new topic needs it as a setting of its own")
		default:
			v.advise(problem + ", where it is fixed; check the session timeouts of the consumers")
		}
	}
}

package kafka

import (
	"strings"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/kernel/rules/auth"
)

// DescribeUserScramCredentials and AlterUserScramCredentials (keys 50 and 51), version 0 (KIP-554).
//
// Users belong to no tenant, so a change needs the administrator tag. Describe on the cluster shows the
// mechanisms and iterations of the users with access to the tenant. The changes of one user are made
// together or not at all; see users.Manager.ChangeScramKeys.

// scramMechanisms maps Kafka's codes to names.
var scramMechanisms = map[int8]string{1: auth.ScramSHA256, 2: auth.ScramSHA512}

func (c *conn) handleDescribeUserSCRAMCredentials(
	req *kmsg.DescribeUserSCRAMCredentialsRequest,
	resp *kmsg.DescribeUserSCRAMCredentialsResponse,
) {
	if err := c.allowMonitor(kernel.OpDescribe); err != nil {
		resp.ErrorCode, resp.ErrorMessage = clusterAdminCode(err), message(err)
		name := func(q *kmsg.DescribeUserSCRAMCredentialsRequestUser) string { return q.Name }
		for _, q := range mergeBy(req.Users, name, nil) {
			resp.Results = append(resp.Results,
				kmsg.DescribeUserSCRAMCredentialsResponseResult{User: q.Name, ErrorCode: resp.ErrorCode})
		}
		return
	}

	keys := make(map[string][]kernel.ScramKey)
	var names []string
	for _, u := range c.client.users.Users() {
		// A user whom the caller may not see gets the same answer as one that does not exist.
		if !c.client.access.MaySeeUser(u.Name) {
			continue
		}
		keys[u.Name] = u.Scram
		if len(req.Users) == 0 && len(u.Scram) > 0 {
			names = append(names, u.Name)
		}
	}

	// As in Kafka, a name that the request repeats gets one result, which is an error.
	named := make(map[string]int)
	for _, q := range req.Users {
		named[q.Name]++
		if named[q.Name] == 1 {
			names = append(names, q.Name)
		}
	}

	for _, name := range names {
		out := kmsg.DescribeUserSCRAMCredentialsResponseResult{User: name}
		switch {
		case named[name] > 1:
			out.ErrorCode, out.ErrorMessage = kerr.DuplicateResource.Code, new("duplicate user in the request")
		case len(keys[name]) == 0:
			out.ErrorCode, out.ErrorMessage = kerr.ResourceNotFound.Code, new("the user has no SCRAM credential")
		default:
			out.CredentialInfos = describeScramKeys(keys[name])
		}
		resp.Results = append(resp.Results, out)
	}
}

func describeScramKeys(keys []kernel.ScramKey) (list []kmsg.DescribeUserSCRAMCredentialsResponseResultCredentialInfo) {
	for code := int8(1); scramMechanisms[code] != ""; code++ {
		for _, key := range keys {
			if key.Mechanism == scramMechanisms[code] {
				list = append(list, kmsg.DescribeUserSCRAMCredentialsResponseResultCredentialInfo{
					Mechanism:  code,
					Iterations: int32(key.Iterations),
				})
			}
		}
	}
	return list
}

// scramChange collects what a request does to one user.
type scramChange struct {
	user    string
	deleted []string
	set     []kernel.ScramKey
	seen    uint8 // a bit for the code of each mechanism

	code int16 // of the first problem
	text string
}

func (s *scramChange) fail(code *kerr.Error, text string) {
	if s.code == 0 {
		s.code, s.text = code.Code, text
	}
}

// mechanism returns the name of a mechanism that the request changes, or fails the change.
func (s *scramChange) mechanism(code int8) string {
	name, ok := scramMechanisms[code]
	switch {
	case !ok:
		s.fail(kerr.UnsupportedSaslMechanism, "the mechanism must be SCRAM-SHA-256 or SCRAM-SHA-512")
	case s.seen&(1<<code) != 0:
		s.fail(kerr.DuplicateResource, "a credential cannot be changed twice in one request")
	default:
		s.seen |= 1 << code
	}
	return name
}

// scramChanges returns the changes of a request by user, in the order of their first occurrence.
func scramChanges(req *kmsg.AlterUserSCRAMCredentialsRequest) (list []*scramChange) {
	byUser := make(map[string]*scramChange)
	changeOf := func(user string) *scramChange {
		if byUser[user] == nil {
			byUser[user] = &scramChange{user: strings.Clone(user)}
			list = append(list, byUser[user])
		}
		return byUser[user]
	}

	for _, q := range req.Deletions {
		s := changeOf(q.Name)
		s.deleted = append(s.deleted, s.mechanism(q.Mechanism))
	}
	for _, q := range req.Upsertions {
		s := changeOf(q.Name)
		key, err := auth.NewScramKey(s.mechanism(q.Mechanism), int(q.Iterations), q.Salt, q.SaltedPassword)
		if err != nil {
			s.fail(kerr.UnacceptableCredential, err.Error())
		}
		s.set = append(s.set, key)
	}
	return list
}

func (c *conn) handleAlterUserSCRAMCredentials(
	req *kmsg.AlterUserSCRAMCredentialsRequest,
	resp *kmsg.AlterUserSCRAMCredentialsResponse,
) {
	refusal := c.allowAdministrator()
	for _, s := range scramChanges(req) {
		err := refusal
		if err == nil && s.code == 0 {
			err = c.client.users.ChangeScramKeys(c.ctx, s.user, s.deleted, s.set)
		}
		if err != nil {
			s.code, s.text = scramCode(err), err.Error()
		}
		resp.Results = append(resp.Results, kmsg.AlterUserSCRAMCredentialsResponseResult{
			User:         s.user,
			ErrorCode:    s.code,
			ErrorMessage: optional(s.text),
		})
	}
}

func scramCode(err error) int16 {
	switch kernel.CodeOf(err) {
	case kernel.CodeNotFound:
		return kerr.ResourceNotFound.Code
	case kernel.CodeInvalidName:
		return kerr.UnacceptableCredential.Code
	}
	return clusterAdminCode(err)
}

package definitions

import (
	"encoding/json"
	"regexp"
	"slices"

	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/kernel/control/topology"
	"github.com/trivium-mq/trivium/kernel/control/users"
	"github.com/trivium-mq/trivium/protocols/admin/api"
)

var variableReference = regexp.MustCompile(`^\$(\{[A-Za-z_]\w*(:?[-?][^}]*)?\}|\([A-Za-z_]\w*\))$`)

// IsVariableReference reports whether a secret has the form ${NAME}, or RabbitMQ's $(NAME). Nothing expands such
// a reference, so anyone who can read the file or its template would know the secret.
func IsVariableReference(secret string) bool { return variableReference.MatchString(secret) }

// ParseUser converts the settings of a user.
func ParseUser(s *api.UserSettings, name string) (users.UserSpec, error) {
	spec := users.UserSpec{
		Name:          name,
		KeepTags:      bool(s.KeepTags),
		Roles:         s.Roles,
		HashAlgorithm: kernel.HashAlgorithm(s.Algorithm),
	}
	switch {
	case s.Tags == nil && !spec.KeepTags:
		return users.UserSpec{}, invalid("tags_not_present")
	case s.Tags != nil && spec.KeepTags:
		return users.UserSpec{}, invalid("give either tags or keep_tags")
	case s.Tags != nil:
		spec.Tags = *s.Tags
	}

	switch {
	case s.Password != nil && IsVariableReference(*s.Password):
		return users.UserSpec{}, invalid("the password is a reference to a variable, which is not expanded")
	case s.Password != nil && *s.Password != "": // a password wins, as it may have been added to an export with a hash
		spec.Password = s.Password
	case s.Hash != nil && *s.Hash == "":
		spec.NoPassword = true
		spec.Scram = s.ExportedScram
	case s.Hash != nil:
		spec.PasswordHash = s.Hash
		spec.Scram = s.ExportedScram
	default:
		spec.Password = s.Password
	}
	return spec, nil
}

// Administrators returns the names of the users to which a definitions file gives the administrator tag.
// It ignores the file's errors, which an import reports.
func Administrators(text []byte) (names []string) {
	var f struct {
		Users []userEntry `json:"users"`
	}
	text, _ = ToJSON(text)
	_ = json.Unmarshal(text, &f)

	for _, u := range f.Users {
		if u.Tags != nil && slices.Contains(*u.Tags, kernel.TagAdministrator) {
			names = append(names, u.Name)
		}
	}
	return names
}

// undefined is RabbitMQ's value for an unset default queue type.
const undefined = "undefined"

// ParseTenant converts and validates the body. Without a default queue type, an existing
// virtual host keeps its own.
func ParseTenant(s *api.VHostSettings, service *topology.Service, name string) (kernel.Tenant, error) {
	old, _ := service.Tenant(name)
	t := kernel.Tenant{Name: name, Description: s.Description, Tags: s.Tags, DefaultQueueType: old.DefaultQueueType}
	if s.Tracing {
		return t, invalid("tracing is not supported")
	}
	if s.DefaultType != "" && s.DefaultType != undefined {
		var ok bool
		if t.DefaultQueueType, ok = kernel.ParseQueueType(s.DefaultType); !ok {
			return t, invalid("default_queue_type must be classic, quorum or stream")
		}
	}
	return t, kernel.CheckName("tenant", name)
}

package users

import (
	"strings"

	"github.com/trivium-mq/trivium/kernel"
)

// MechanismOAuthBearer is the SASL mechanism of RFC 7628.
const MechanismOAuthBearer = "OAUTHBEARER"

// OAuthBearer is the first message of an OAUTHBEARER client.
type OAuthBearer struct {
	Token string
	// User is the authorization identity. If it is not empty, it must be the token's user.
	User string
	// Tenant is from the extension "tenant", or from an authorization identity of the form
	// "tenant:user". It may be empty.
	Tenant string
}

var (
	errMalformedOAuthBearer = kernel.NewError(kernel.CodeInvalid, "the OAUTHBEARER message is malformed")
	saslNameEscapes         = strings.NewReplacer("=2C", ",", "=3D", "=")
)

// ParseOAuthBearer decodes a client's message (RFC 7628 section 3.1). It ignores unknown
// extensions. Errors: CodeInvalid.
func ParseOAuthBearer(message []byte) (OAuthBearer, error) {
	text, complete := strings.CutSuffix(string(message), "\x01\x01")
	header, pairs, _ := strings.Cut(text, "\x01")
	gs2 := strings.SplitN(header, ",", 3)
	if !complete || len(gs2) != 3 || (gs2[0] != "n" && gs2[0] != "y") || gs2[2] != "" {
		return OAuthBearer{}, errMalformedOAuthBearer
	}

	name, named := strings.CutPrefix(gs2[1], "a=")
	if !named && name != "" {
		return OAuthBearer{}, errMalformedOAuthBearer
	}

	var o OAuthBearer
	o.Tenant, o.User = splitUser(saslNameEscapes.Replace(name))
	for pair := range strings.SplitSeq(pairs, "\x01") {
		switch key, value, _ := strings.Cut(pair, "="); key {
		case "tenant":
			o.Tenant = value
		case "auth":
			if scheme, token, _ := strings.Cut(value, " "); strings.EqualFold(scheme, "Bearer") {
				o.Token = strings.TrimSpace(token)
			}
		}
	}

	if o.Token == "" {
		return OAuthBearer{}, errMalformedOAuthBearer
	}
	return o, nil
}

// Check returns CodeAccessRefused if the client asked to act as someone other than id.
func (o OAuthBearer) Check(id kernel.Identity) error {
	if o.User != "" && o.User != id.Name() {
		return kernel.NewError(kernel.CodeAccessRefused, "the authorization identity is not the user of the token")
	}
	return nil
}

package fuzz

import (
	"crypto/ed25519"
	"encoding/base64"
	"testing"
	"time"

	"github.com/go-jose/go-jose/v4"

	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/kernel/control/users"
	"github.com/trivium-mq/trivium/kernel/control/users/oidc"
	"github.com/trivium-mq/trivium/kernel/rules/auth"
)

// FuzzTokens signs its input, so that it reaches the conversion of claims. The input itself must never be a valid token.
func FuzzTokens(f *testing.F) {
	const claims = `{"iss":"https://issuer","aud":["trivium"],"sub":"anna","exp":99999999999,"nbf":1,"iat":1.5,"tenant":"shop",`
	f.Add(`{"alg":"EdDSA"}`, claims+`"scope":"trivium.read:%2F/q*/{sub}.# trivium.write:*/{tenant} trivium.tag:monitoring"}`)
	f.Add(`{"alg":"EdDSA","kid":"k","crit":[]}`, claims+`"realm":{"roles":["device"]},"scope":["trivium.configure:a/b"]}`)
	f.Add(`{"alg":"none"}`, "ey.ey.")

	key := ed25519.NewKeyFromSeed(make([]byte, ed25519.SeedSize))
	issuer := oidc.NewIssuer(oidc.Config{
		URL:      "https://issuer",
		Audience: "trivium",
		Keys:     []jose.JSONWebKey{{Key: key.Public()}},
		Claims: oidc.ClaimMapping{
			Name:        "sub",
			Tenant:      "tenant",
			Roles:       []string{"realm.roles"},
			Scopes:      []string{"scope"},
			ScopePrefix: "trivium.",
		},
	})
	encode := base64.RawURLEncoding.EncodeToString

	f.Fuzz(func(t *testing.T, header, payload string) {
		unsigned := encode([]byte(header)) + "." + encode([]byte(payload))
		signed := &auth.Credentials{Token: unsigned + "." + encode(ed25519.Sign(key, []byte(unsigned)))}
		issuer.Claim(signed)
		_, _ = issuer.Authenticate(t.Context(), signed)

		for _, forged := range []string{payload, unsigned + ".", unsigned + "." + encode([]byte(header))} {
			if _, err := issuer.Authenticate(t.Context(), &auth.Credentials{Token: forged}); err == nil {
				t.Errorf("the token %q has no valid signature: got no error, want one", forged)
			}
		}

		anyone := func(string) bool { return true }
		find := func(name string) (*kernel.User, bool) { return &kernel.User{Name: name}, true }
		if _, _, err := users.VerifyToken([]byte("secret"), unsigned, payload, anyone, time.Now(), find); err == nil {
			t.Errorf("the console token %q has no valid signature: got no error, want one", unsigned)
		}
	})
}

package oidctest

import (
	"crypto/rand"
	"encoding/json"
	"net/http"
	"net/url"

	"github.com/go-jose/go-jose/v4"
	"golang.org/x/oauth2"
)

// authorization is what a code stands for.
type authorization struct {
	request    url.Values
	access, id Claims
}

// Authorize acts as a user who logs in at the address of an authorization request. access and id are
// the claims of the two tokens. If access is nil, the access token is opaque.
func (i *Issuer) Authorize(address string, access, id Claims) (code, state string) {
	u, err := url.Parse(address)
	i.must(err)
	code = rand.Text()
	i.codes.Store(code, authorization{u.Query(), access, id})
	return code, u.Query().Get("state")
}

func (i *Issuer) redeem(w http.ResponseWriter, r *http.Request) {
	w.Header().Set("Content-Type", "application/json")
	stored, _ := i.codes.LoadAndDelete(r.FormValue("code"))
	a, _ := stored.(authorization)
	if oauth2.S256ChallengeFromVerifier(r.FormValue("code_verifier")) != a.request.Get("code_challenge") {
		w.WriteHeader(http.StatusBadRequest)
		_ = json.NewEncoder(w).Encode(map[string]string{"error": "invalid_grant"})
		return
	}

	access := "opaque"
	if a.access != nil {
		access = i.Token(a.access)
	}
	id := i.payload(Claims{"aud": a.request.Get("client_id"), "nonce": a.request.Get("nonce")}, a.id)
	_ = json.NewEncoder(w).Encode(map[string]string{
		"token_type":   "Bearer",
		"access_token": access,
		"id_token":     i.sign(jose.ES256, i.signingKey(), id),
	})
}

// Package console is the web console that every node serves at /console/.
//
// A page consists of an entry in pages.go, a function that reads its data, and a template of the same name
// that defines "main". A form has one function that previews its action and one that performs it; all forms
// share form.go and one template. All pages are at the same path depth and take their subject from the
// query, as in transaction?id=ID, so every link is relative and works behind any path prefix. Templates have
// no inline styles or scripts, because the content security policy forbids both.
//
// The console makes no access decisions of its own. The Gate admits each request under the rules of the API
// method that its page names, and the Coordinator authorizes, redacts and audits each call as it does for
// the API.
package console

// Package console is the web console that every node serves at /console/.
//
// A page is a line in pages.go, a function that reads what it shows, and the template of its name,
// which defines "main". A form has a function that previews and one that acts; all forms share
// form.go and its template. All pages lie side by side and take
// their subject from the query, as in transaction?id=ID, so every link is relative and works behind
// any prefix. Templates have no inline style or script: the content security policy forbids both.
//
// The console decides nothing about access. Each request passes the API's gate as the method that
// its page names, and the Coordinator checks, redacts and audits each call as it does for the API.
package console

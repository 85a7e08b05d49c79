# Turns the help text of one command into a section of the man page. The variable `command` holds
# the command's words.
BEGIN { printf ".SS \"%s\"\n", command }
{
    gsub(/\\/, "\\\\e")
    gsub(/-/, "\\-")
}
/^$/ { next }
/^Usage: / { sub(/^Usage: /, ""); printf ".PP\n.B %s\n", $0; next }
/^[A-Z][A-Za-z ]*:$/ { printf ".PP\n.I %s\n", $0; next }
# An option, an argument, a subcommand or an example. Two spaces separate it from its description.
/^  (    )?[^ ]/ {
    sub(/^ +/, "")
    gap = index($0, "  ")
    printf ".TP\n\\fB%s\\fR\n", gap ? substr($0, 1, gap - 1) : $0
    $0 = gap ? substr($0, gap) : ""
}
{ sub(/^ +/, ""); print "\\&" $0 }

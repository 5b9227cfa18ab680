/* engines/child.h: an engine may start this program again, as a child process that is no node. */
#ifndef MOON_ENGINES_CHILD_H
#define MOON_ENGINES_CHILD_H

/* Runs the child that the command line asks for and returns its exit status, or -1 if it asks for none. */
int engines_run_child(int argc, char **argv);

#endif

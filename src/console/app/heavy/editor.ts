/** The editor of job files, and the comparison of two; loaded when they are needed. */
import { yaml } from '@codemirror/lang-yaml';
import { type Diagnostic, lintGutter, setDiagnostics } from '@codemirror/lint';
import { MergeView } from '@codemirror/merge';
import { EditorState } from '@codemirror/state';
import { EditorView, keymap } from '@codemirror/view';
import { basicSetup } from 'codemirror';
import type { Schemas } from '../lib/api';

const LOOK = EditorView.theme({
  '&': { fontSize: '13px', backgroundColor: 'var(--card)', color: 'var(--text)' },
  '.cm-content': { fontFamily: 'var(--mono)', caretColor: 'var(--text)' },
  '.cm-gutters': { backgroundColor: 'var(--raised)', color: 'var(--quiet)', border: 'none' },
  '.cm-activeLine, .cm-activeLineGutter': { backgroundColor: 'transparent' },
  '.cm-cursor': { borderLeftColor: 'var(--text)' },
  '&.cm-focused .cm-selectionBackground, .cm-selectionBackground': {
    backgroundColor: 'color-mix(in srgb, var(--busy) 30%, transparent) !important',
  },
  // The library's own colours for these are light in both themes.
  '&.cm-editor .cm-collapsedLines, .cm-foldPlaceholder, .cm-panels': {
    background: 'var(--raised)',
    color: 'var(--quiet)',
    borderColor: 'var(--line)',
  },
  // Many fonts lack the sign that it puts there.
  '.cm-collapsedLines:before, .cm-collapsedLines:after': { display: 'none' },
  '.cm-button, .cm-textfield': {
    background: 'var(--card)',
    color: 'var(--text)',
    borderColor: 'var(--line)',
  },
  '.cm-tooltip': { backgroundColor: 'var(--card)', color: 'var(--text)' },
  // The colours of the library's style have too little contrast on a dark page.
  '.ͼm, .ͼl, .ͼi, .ͼe, .ͼd, .ͼc, .ͼb, .ͼ5, .ͼ7': { color: 'var(--link)' },
});

export interface Editor {
  text(): string;
  set(text: string): void;
  /** Marks mistakes at their places. */
  mark(problems: Schemas['FieldProblem'][]): void;
  focus(): void;
  end(): void;
}

export function editor(
  parent: HTMLElement,
  text: string,
  changed: (text: string) => void,
  sent: () => void,
): Editor {
  const view = new EditorView({
    parent,
    doc: text,
    extensions: [
      keymap.of([{ key: 'Mod-Enter', run: () => (sent(), true) }]),
      basicSetup,
      yaml(),
      lintGutter(),
      LOOK,
      EditorView.contentAttributes.of({ 'aria-label': 'Job file', tabindex: '0' }),
      EditorView.updateListener.of((update) => {
        if (update.docChanged) changed(update.state.doc.toString());
      }),
    ],
  });
  return {
    text: () => view.state.doc.toString(),
    set: (text) => view.dispatch({ changes: { from: 0, to: view.state.doc.length, insert: text } }),
    mark: (problems) => {
      const { doc } = view.state;
      const marks = problems.map(({ line = 1, column = 1, message }): Diagnostic => {
        const at = doc.line(Math.min(Math.max(1, line), doc.lines));
        const from = Math.min(at.from + Math.max(0, column - 1), at.to);
        return { from, to: at.to, severity: 'error', message };
      });
      view.dispatch(setDiagnostics(view.state, marks));
    },
    focus: () => view.focus(),
    end: () => view.destroy(),
  };
}

/** Shows two files side by side, with what differs. */
export function compare(parent: HTMLElement, before: string, after: string): () => void {
  const side = (doc: string) => ({
    doc,
    extensions: [
      basicSetup,
      yaml(),
      LOOK,
      EditorState.readOnly.of(true),
      EditorView.contentAttributes.of({ 'aria-label': 'Version', tabindex: '0' }),
    ],
  });
  const view = new MergeView({
    parent,
    a: side(before),
    b: side(after),
    collapseUnchanged: { margin: 3 },
  });
  return () => view.destroy();
}

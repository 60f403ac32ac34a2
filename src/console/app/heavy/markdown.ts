/** The manual's pages as HTML; loaded when they are needed. They come from the server's binary. */
import { Marked } from 'marked';

const marked = new Marked({
  renderer: {
    heading({ tokens, depth }) {
      const text = this.parser.parseInline(tokens);
      const id = text
        .toLowerCase()
        .replace(/<[^>]*>|&#?\w+;|[^\w\s-]/g, '')
        .replace(/\s/g, '-');
      const focus = depth === 1 ? ' tabindex="-1"' : '';
      return `<h${depth} id="${id}"${focus}>${text}</h${depth}>\n`;
    },
    code({ text }) {
      const escaped = text.replaceAll('&', '&amp;').replaceAll('<', '&lt;');
      // It scrolls, also with the keyboard.
      return `<pre tabindex="0"><code>${escaped}</code></pre>\n`;
    },
    link({ href, tokens }) {
      const text = this.parser.parseInline(tokens);
      const page = /^([\w-]+)\.md(#.*)?$/.exec(href);
      // Files of the source are not here.
      if (!page && !/^(https?:|#)/.test(href)) return text;
      const to = page ? `/ui/manual/${page[1]}${page[2] ?? ''}` : href;
      return `<a href="${to}">${text}</a>`;
    },
    table(token) {
      const cell = (cell: { tokens: never[] }, tag: string) =>
        `<${tag}>${this.parser.parseInline(cell.tokens)}</${tag}>`;
      const row = (cells: { tokens: never[] }[], tag: string) =>
        `<tr>${cells.map((one) => cell(one, tag)).join('')}</tr>`;
      const head = row(token.header as never, 'th');
      const body = token.rows.map((cells) => row(cells as never, 'td')).join('');
      return `<div class="scrolls" tabindex="0" role="region" aria-label="Table"><table><thead>${head}</thead><tbody>${body}</tbody></table></div>`;
    },
  },
});

export function html(text: string): string {
  return marked.parse(text, { async: false });
}
